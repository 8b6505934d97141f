//! Generates docs/reference/settings.md from the table of settings.

use id_harness::manual::{Help, check_generated, escape};

use super::table::{SETTINGS, SavedBy, Setting};

const HEADER: &str = "| setting | default | reloads | description |\n|---|---|---|---|\n";

fn row(setting: &Setting) -> String {
    let (arg, traits) = (setting.arg(), &setting.traits);
    let help = arg.get_long_help().or(arg.get_help()).expect("a setting has help");
    let Help { mut text, default, .. } = Help::parse(&help.to_string());
    let is_switch = traits.value_name.is_none();
    let default = default.unwrap_or_else(|| if is_switch { "false" } else { "none" }.to_owned());
    let values = arg.get_possible_values();
    if !is_switch && !values.is_empty() {
        let names: Vec<_> = values.iter().map(|it| format!("`{}`", it.get_name())).collect();
        text += &format!(" One of {}.", names.join(", "));
    }
    if traits.renamed.is_some() {
        text += &format!(" Alias: `{}`.", setting.key);
    }
    text += match traits.saved {
        SavedBy::All => "",
        SavedBy::ConfigSet => " Saved only by `config set`.",
        SavedBy::None => " Never saved.",
    };
    let value = traits.value_name.map(|name| format!(" {name}")).unwrap_or_default();
    let flag = escape(&format!("`--{}{value}`", setting.name()));
    format!("| {flag} | {default} | {} | {text} |\n", if traits.reloads { "yes" } else { "no" })
}

#[test]
fn settings_page_is_current() {
    let mut page = String::new();
    for group in SETTINGS.chunk_by(|a, b| a.traits.heading == b.traits.heading) {
        page += &format!("\n## {}\n\n{HEADER}", group[0].traits.heading.unwrap_or("Node"));
        page.extend(group.iter().map(row));
    }
    check_generated("settings.md", &page);
}
