//! Finds the commands in the manual, so that each program's tests can parse them, and checks the
//! pages that those tests generate.

use std::{
    env,
    fmt::Display,
    fs,
    path::{Path, PathBuf},
};

/// Prefixes of the words that stand for a node in the manual, and the id that replaces them.
const PLACEHOLDERS: [&str; 3] = ["idticket", "9f86", "NODE"];
const NODE: &str = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";

/// Calls `error_of` with the words of each invocation of `program` in the manual's code blocks.
///
/// # Panics
///
/// If `error_of` returns an error, or if the manual never invokes `program`.
pub fn check<E: Display>(program: &str, error_of: impl Fn(Vec<String>) -> Option<E>) {
    let (mut n_commands, mut errors) = (0, String::new());
    for page in pages() {
        for words in commands(&fs::read_to_string(&page).unwrap(), program) {
            n_commands += 1;
            let place = format!("{}: {}", page.display(), words.join(" "));
            errors.extend(error_of(words).map(|error| format!("{place}\n{error}\n")));
        }
    }
    assert!(n_commands > 0 && errors.is_empty(), "of {n_commands} commands:\n{errors}");
}

/// The line below which a reference page is generated.
const MARKER: &str =
    "<!-- Generated below this line. To update: UPDATE_DOCS=1 cargo test --lib reference:: -->\n";

/// Compares the generated part of `docs/reference/{page}` with `expected`, or rewrites it if
/// `UPDATE_DOCS` is set.
///
/// # Panics
///
/// If the page is stale, or has no generated part.
pub fn check_generated(page: &str, expected: &str) {
    let path = root().join("docs/reference").join(page);
    let text = fs::read_to_string(&path).unwrap();
    let (introduction, written) = text.split_once(MARKER).expect("the page has the marker");
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(path, [introduction, MARKER, expected].concat()).unwrap();
    } else {
        let first = written.lines().zip(expected.lines()).find(|(old, new)| old != new);
        assert!(written == expected, "{page} is out of date: run with UPDATE_DOCS=1\n{first:#?}");
    }
}

/// An option's help, split into the cells of a Markdown table.
#[derive(Debug, PartialEq, Eq)]
pub struct Help {
    /// The paragraphs, as sentences on one line.
    pub text: String,
    /// The content of `[default: …]`.
    pub default: Option<String>,
    /// The content of `[env: …]`.
    pub variable: Option<String>,
}

impl Help {
    /// Parses help in which each line is a paragraph.
    pub fn parse(help: &str) -> Self {
        let mut help = help.to_owned();
        let [default, variable] = ["[default: ", "[env: "].map(|label| {
            let (before, rest) = help.split_once(label)?;
            let (value, after) = rest.split_once(']')?;
            let value = escape(value);
            help = [before, after].concat();
            Some(value)
        });
        let lines = help.lines().map(str::trim).filter(|line| !line.is_empty());
        let sentences: Vec<_> = lines.map(|it| escape(it.trim_end_matches('.')) + ".").collect();
        Self { text: sentences.join(" "), default, variable }
    }
}

/// Escapes the characters that Markdown would interpret in a table's cell. Code spans stay.
pub fn escape(text: &str) -> String {
    let (mut escaped, mut is_code) = (String::new(), false);
    for c in text.chars() {
        is_code ^= c == '`';
        if c == '|' || !is_code && "<*$\\".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn pages() -> impl Iterator<Item = PathBuf> {
    let root = root();
    let list = |dir| fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let dirs = list(root.join("crates")).chain(
        ["", "docs/guides", "docs/reference", "docs/internals", "examples"]
            .map(|dir| root.join(dir)),
    );
    dirs.flat_map(list).filter(|path| path.extension().is_some_and(|it| it == "md"))
}

/// Returns the invocations of `program` in all code blocks except `text` blocks, which show output.
fn commands(text: &str, program: &str) -> Vec<Vec<String>> {
    let text = text.split("\\\n").map(str::trim_start).collect::<String>();
    let blocks = text.split("```").skip(1).step_by(2).filter(|block| !block.starts_with("text"));
    blocks.flat_map(str::lines).filter_map(|line| command(line, program)).collect()
}

fn command(line: &str, program: &str) -> Option<Vec<String>> {
    let line = without_prompt(line.trim_start()).trim_start_matches("sudo ");
    let args = line.strip_prefix(program).filter(|it| it.is_empty() || it.starts_with(' '))?;
    // The command ends before the first unquoted shell operator or comment, or before the two
    // spaces that start a description.
    let ends = ["  ", " #", " |", "; ", " >", " 2>", " <", " &"];
    let is_end = |at: &usize| ends.iter().any(|end| args[*at..].starts_with(end));
    let mut ends = args.char_indices().map(|(at, _)| at).filter(is_end).chain([args.len()]);
    let words = ends.find_map(|end| shlex::split(&args[..end]));
    let words = words.unwrap_or_else(|| panic!("unbalanced quotes: {line}"));
    Some([program.to_owned()].into_iter().chain(words.into_iter().map(argument)).collect())
}

/// Removes a leading `$` or `HOST$`.
fn without_prompt(line: &str) -> &str {
    match line.split_once("$ ") {
        Some((host, command)) if host.chars().all(char::is_alphanumeric) => command.trim_start(),
        _ => line,
    }
}

/// Replaces a placeholder by a valid node id, and keeps any `@ADDRESS` suffix.
fn argument(word: String) -> String {
    match PLACEHOLDERS.iter().any(|it| word.starts_with(it)) {
        true => format!("{NODE}{}", word.find('@').map_or("", |at| &word[at..])),
        false => word,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_is_split_into_cells() {
        let help = Help::parse("Use a|b [default: $HOME]\n\nSee `$X|*`.\n[env: ID_X]");
        assert_eq!(help.text, r"Use a\|b. See `$X\|*`.");
        assert_eq!(help.default.as_deref(), Some(r"\$HOME"));
        assert_eq!(help.variable.as_deref(), Some("ID_X"));
    }

    #[test]
    fn commands_are_split_as_by_a_shell() {
        let text = "id-cli prose\n```sh\nsudo id-cli ping 9f86…@192.0.2.7:1 | cat  # why\n\
                    id-client   a crate\nattic$  id-cli --exec \\\n  'a | b' &\n\
                    ```\n```text\nid-cli peers, five nodes  26.7\n```\n";
        let node = format!("{NODE}@192.0.2.7:1");
        let expected = [["id-cli", "ping", &node], ["id-cli", "--exec", "a | b"]];
        assert_eq!(commands(text, "id-cli"), expected);
    }
}
