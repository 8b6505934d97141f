//! The value of the setting `service`, and the meaning of `;` in it.
//!
//! A `;` separates services, but is also valid in the path of a check. Splitting there would move
//! the rest of the declaration, with its `allow=`, to a service of its own. `; ` always separates,
//! and `\;` never does.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use clap::{Arg, ArgAction, ArgMatches, parser::ValueSource};
use serde_json::Value;
use toml::de::DeValue;

use super::{
    items::{Item, Shape},
    kinds::{InvalidValue, Kind, TomlValue, items_of, occurrences},
};
use crate::service::{Spec, parse_all};

/// The options that restrict access.
const RESTRICTIONS: [&str; 2] = ["allow", "forward"];
/// The options that may be given several times.
const REPEATABLE: [&str; 2] = ["allow", "status"];

#[derive(Clone)]
pub(super) struct ServiceList {
    texts: Vec<String>,
    syntax: Syntax,
}

/// The meaning of a `;` that directly follows a check's path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    /// In a flag or a file, it belongs to the path, and is refused if a declaration follows.
    Typed,
    /// In the variable, which has no other way to list several services, it separates.
    Variable,
    /// In the saved settings, which have one text for each service, it belongs to the path.
    Saved,
}

impl ServiceList {
    pub(super) fn new(texts: Vec<String>) -> Self {
        Self { texts, syntax: Syntax::Typed }
    }

    /// Returns the list as it is read from the saved settings.
    pub(super) fn into_saved(self) -> Self {
        Self { syntax: Syntax::Saved, ..self }
    }

    /// Returns one text for each service.
    pub(super) fn declarations(&self) -> Result<Vec<String>> {
        let mut all = Vec::new();
        for text in &self.texts {
            let mut parts = text.split(';');
            let mut current = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                if self.continues_path(&current, part)? {
                    current.truncate(current.strip_suffix('\\').unwrap_or(&current).len());
                    current.extend([";", part]);
                } else {
                    all.push(std::mem::replace(&mut current, part.to_owned()));
                }
            }
            all.push(current);
        }
        if self.syntax != Syntax::Saved {
            all.iter().try_for_each(|it| check_repetitions(it))?;
        }
        Ok(all.iter().map(|it| it.trim().to_owned()).filter(|it| !it.is_empty()).collect())
    }

    /// Returns whether the `;` between `before` and `after` is part of a check's path.
    fn continues_path(&self, before: &str, after: &str) -> Result<bool> {
        if !ends_in_path(before) || after.is_empty() || after.starts_with(char::is_whitespace) {
            return Ok(false);
        }
        let is_escaped = before.ends_with('\\');
        let is_ambiguous = match self.syntax {
            Syntax::Typed => after.split(',').next().is_some_and(|it| it.parse::<Spec>().is_ok()),
            Syntax::Variable => !has_allow(before) && has_allow(after),
            Syntax::Saved => false,
        };
        ensure!(
            is_escaped || !is_ambiguous,
            "{:?}: the `;` after its check's path is ambiguous: put a space after it to start \
             another service, or write `\\;` to keep it in the path",
            name_of(before)
        );
        Ok(is_escaped || self.syntax != Syntax::Variable)
    }

    pub(super) fn specs(&self) -> Result<Vec<Spec>> {
        parse_all(&self.declarations()?)
    }
}

/// Rejects an option that has two values, of which only the last would count.
fn check_repetitions(declaration: &str) -> Result<()> {
    let mut first = BTreeMap::new();
    for (key, value) in options(declaration).filter(|(key, _)| !REPEATABLE.contains(key)) {
        let is_consistent = *first.entry(key).or_insert(value) == value;
        ensure!(is_consistent, "{:?}: {key:?} has two values: keep one", name_of(declaration));
    }
    Ok(())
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
    declaration.rsplit_once(',').is_some_and(|(_, last)| is_path_option(last))
}

fn is_path_option(option: &str) -> bool {
    option
        .split_once('=')
        .is_some_and(|(key, value)| key.trim() == "check" && value.trim_start().starts_with('/'))
}

fn has_allow(declaration: &str) -> bool {
    options(declaration).any(|(key, _)| key == "allow")
}

/// Returns a declaration as it must be typed.
fn escaped(declaration: &str) -> String {
    match ServiceList::new(vec![declaration.to_owned()]).declarations() {
        Ok(_) => declaration.to_owned(),
        Err(_) => declaration.replace(';', "\\;"),
    }
}

impl Kind for ServiceList {
    type Value = Self;

    const SHAPE: Shape = Shape::Map;

    fn items(value: &Self) -> Result<Vec<Item>> {
        value.specs()?;
        let item = |text: String| Item { name: name_of(&text), text };
        Ok(value.declarations()?.into_iter().map(item).collect())
    }

    fn from_items(items: &[Item]) -> Option<Self> {
        Some(Self::new(items.iter().map(|it| it.text.clone()).collect()).into_saved())
    }

    /// Keeps a saved restriction unless the flag has, or had, that option itself.
    fn merge(previous: Option<&Item>, new: &Item, saved: &Item) -> Item {
        let in_flags = |key: &str| {
            previous.into_iter().chain([new]).any(|it| options(&it.text).any(|(it, _)| it == key))
        };
        let kept = options(&saved.text).filter(|(key, _)| RESTRICTIONS.contains(key));
        let kept = kept.filter(|(key, _)| !in_flags(key));
        let text =
            kept.fold(new.text.clone(), |text, (key, value)| format!("{text},{key}={value}"));
        Item { text, ..new.clone() }
    }

    /// Omits the path of a check, which may contain a token.
    fn redact(item: &Item) -> String {
        let parts = item.text.split(',');
        let parts = parts.map(|it| if is_path_option(it) { "check=/…" } else { it });
        parts.collect::<Vec<_>>().join(",")
    }

    fn configure(arg: Arg) -> Arg {
        arg.action(ArgAction::Append).hide_env_values(true)
    }

    fn from_matches(matches: &ArgMatches, id: &str) -> Option<Self> {
        let texts = occurrences(matches, id)?;
        let is_flag = matches.value_source(id)? == ValueSource::CommandLine;
        Some(Self { texts, syntax: if is_flag { Syntax::Typed } else { Syntax::Variable } })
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
            all if all.iter().any(|it| it.contains(';')) => {
                all.iter().map(|it| escaped(it)).collect()
            }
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
    use crate::file::parse;

    const GUARDED: &str = "web=7001,check=/up;v=2,allow=ash";

    fn split(text: &str, syntax: Syntax) -> Result<Vec<String>> {
        ServiceList { texts: vec![text.to_owned()], syntax }.declarations()
    }

    #[test]
    fn semicolon_in_a_path_keeps_the_allow_list() {
        assert_eq!(split(GUARDED, Syntax::Saved).unwrap(), [GUARDED]);
        for syntax in [Syntax::Typed, Syntax::Variable] {
            assert!(split(GUARDED, syntax).unwrap_err().to_string().contains("ambiguous"));
            assert_eq!(split(&GUARDED.replace(';', "\\;"), syntax).unwrap(), [GUARDED]);
        }
    }

    #[test]
    fn option_with_two_values_is_rejected() {
        let twice = "web=80,check=/a,check=/b";
        assert!(split(twice, Syntax::Typed).unwrap_err().to_string().contains("two values"));
        assert!(split(twice, Syntax::Saved).is_ok());
    }

    proptest::proptest! {
        /// Existing settings may mean every `;` as a separator, or none that follows a path.
        #[test]
        fn accepted_text_has_one_reading(
            text in "a=1(,check=(/|/up|tcp))?(,allow=ash)?(; ?(b=2|b=x|b)(,check=/up)?(,allow=ash)?)?"
        ) {
            let at_all: Vec<_> = text.split(';').map(|it| it.trim().to_owned()).collect();
            let readings = [at_all, split(&text, Syntax::Saved).unwrap()];
            let valid: Vec<_> = readings.iter().filter_map(|it| parse_all(it).ok()).collect();
            match ServiceList::new(vec![text]).specs() {
                Ok(specs) => assert!(valid.iter().all(|it| *it == specs)),
                Err(_) => assert!(valid.len() != 2 || valid[0] != valid[1]),
            }
        }
    }

    #[test]
    fn semicolon_elsewhere_separates_services() {
        for syntax in [Syntax::Typed, Syntax::Variable, Syntax::Saved] {
            for [first, separator, second] in [
                ["ssh=22", ";", "web=80,allow=ash"],
                ["web=80,check=/up,interval=1s", ";", "ssh=22,allow=ash"],
                ["web=80,check=/up", "; ", "ssh=22"],
            ] {
                let text = [first, separator, second, ";"].concat();
                assert_eq!(split(&text, syntax).unwrap(), [first, second]);
            }
        }
        let two = split("web=80,check=/up;ssh=22", Syntax::Variable).unwrap();
        assert_eq!(two, ["web=80,check=/up", "ssh=22"]);
    }

    #[test]
    fn shown_list_reads_back_unchanged() {
        for texts in [[GUARDED, "ssh=22"], ["web=80,check=/up", "ssh=22,allow=ash"]] {
            let shown =
                ServiceList::to_json(&ServiceList::new(texts.map(Into::into).into()).into_saved());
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
