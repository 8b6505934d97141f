//! The value of the setting `service`, and the meaning of `;` in it.
//!
//! A `;` separates services, but is also valid in the path of a check. Splitting there would move
//! the rest of the declaration, with its `allow=`, to a service of its own.

use anyhow::{Result, ensure};
use clap::{Arg, ArgAction, ArgMatches, parser::ValueSource};
use serde_json::Value;
use toml::de::DeValue;

use super::kinds::{InvalidValue, Kind, TomlValue, items_of, occurrences};
use crate::services::{Spec, parse_all};

#[derive(Clone, Default)]
pub(super) struct ServiceList {
    texts: Vec<String>,
    /// Whether the text is that of the variable, which has no other way to list several services.
    is_variable: bool,
}

impl ServiceList {
    pub(super) fn new(texts: Vec<String>) -> Self {
        Self { texts, is_variable: false }
    }

    /// Returns one text for each service.
    pub(super) fn declarations(&self) -> Result<Vec<String>> {
        let mut all = Vec::new();
        for text in &self.texts {
            let mut parts = text.split(';');
            let mut current = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                let may_be_path = ends_in_path(&current) && !part.starts_with(char::is_whitespace);
                if may_be_path && !self.is_variable && !part.is_empty() {
                    current.extend([";", part]);
                    continue;
                }
                ensure!(
                    !(self.is_variable && ends_in_path(&current))
                        || has_allow(&current)
                        || !has_allow(part),
                    "{:?}: the `;` after its check's path is ambiguous: put `check` before another \
                     option, list this service last, or use the configuration file",
                    name_of(&current)
                );
                all.push(std::mem::replace(&mut current, part.to_owned()));
            }
            all.push(current);
        }
        Ok(all.iter().map(|it| it.trim().to_owned()).filter(|it| !it.is_empty()).collect())
    }

    pub(super) fn specs(&self) -> Result<Vec<Spec>> {
        parse_all(&self.declarations()?)
    }
}

/// Returns the name of a declared service, in lower case.
pub(super) fn name_of(declaration: &str) -> String {
    declaration.split(['=', ',']).next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// Returns the options after `NAME=PORT`.
fn options(declaration: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = declaration.split(',').skip(1).map(|it| it.split_once('=').unwrap_or((it, "")));
    pairs.map(|(key, value)| (key.trim(), value.trim()))
}

fn ends_in_path(declaration: &str) -> bool {
    let last = declaration.rsplit_once(',').and_then(|(_, last)| last.split_once('='));
    last.is_some_and(|(key, value)| key.trim() == "check" && value.trim_start().starts_with('/'))
}

fn has_allow(declaration: &str) -> bool {
    options(declaration).any(|(key, _)| key == "allow")
}

impl Kind for ServiceList {
    type Value = Self;

    fn configure(arg: Arg) -> Arg {
        arg.action(ArgAction::Append).hide_env_values(true)
    }

    fn from_matches(matches: &ArgMatches, id: &str) -> Option<Self> {
        let texts = occurrences(matches, id)?;
        Some(Self { texts, is_variable: matches.value_source(id)? != ValueSource::CommandLine })
    }

    fn from_toml(value: TomlValue<'_>) -> Result<Self, InvalidValue> {
        let has_table = match value.get_ref() {
            DeValue::Array(items) => items.iter().any(|it| it.get_ref().is_table()),
            other => other.is_table(),
        };
        match has_table {
            true => Err(InvalidValue::new(r#"expected strings: service = ["ssh=22", "web=8080"]"#)),
            false => items_of(value).map(Self::new),
        }
    }

    /// Returns one string, as in the released format, unless a path contains the separator.
    fn to_json(value: &Self) -> Value {
        match value.declarations().unwrap_or_default() {
            all if all.is_empty() => Value::Null,
            all if all.iter().any(|it| it.contains(';')) => all.into(),
            all => all.join("; ").into(),
        }
    }

    fn to_saved(value: &Self) -> Result<Value> {
        Ok(value.declarations()?.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::file::parse;

    const GUARDED: &str = "web=7001,check=/up;v=2,allow=ash";

    fn split(text: &str, is_variable: bool) -> Result<Vec<String>> {
        ServiceList { texts: vec![text.to_owned()], is_variable }.declarations()
    }

    #[test]
    fn semicolon_in_a_path_keeps_the_allow_list() {
        let specs = ServiceList::new(vec![GUARDED.to_owned()]).specs().unwrap();
        assert_eq!(specs, [GUARDED.parse().unwrap()]);
        assert!(split(GUARDED, true).unwrap_err().to_string().contains("ambiguous"));
    }

    #[test]
    fn semicolon_elsewhere_separates_services() {
        for is_variable in [false, true] {
            for [first, separator, second] in [
                ["ssh=22", ";", "web=80,allow=ash"],
                ["web=80,check=/up,interval=1s", ";", "ssh=22,allow=ash"],
                ["web=80,check=/up", "; ", "ssh=22"],
            ] {
                let text = [first, separator, second, ";"].concat();
                assert_eq!(split(&text, is_variable).unwrap(), [first, second]);
            }
        }
        assert_eq!(split("web=80,check=/up;ssh=22", true).unwrap(), ["web=80,check=/up", "ssh=22"]);
    }

    #[test]
    fn shown_list_reads_back_unchanged() {
        for texts in [[GUARDED, "ssh=22"], ["web=80,check=/up", "ssh=22,allow=ash"]] {
            let shown = ServiceList::to_json(&ServiceList::new(texts.map(Into::into).into()));
            let read = parse(&format!("service = {shown}")).unwrap().layer.service.unwrap();
            assert_eq!(read.declarations().unwrap(), texts);
        }
    }

    #[test]
    fn duplicate_name_is_rejected() {
        let list = ServiceList::new(vec!["web=80,allow=a".to_owned(), "WEB=80".to_owned()]);
        assert!(list.specs().unwrap_err().to_string().contains("twice"));
    }
}
