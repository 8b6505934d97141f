//! Word wrapping with a hanging indent, for terminals.

use std::io::{self, IsTerminal, Write, stdout};

use crate::wrap;

/// The maximum line width. Origin: the usual width of a terminal.
const WIDTH: usize = 80;

/// Prints to stdout. On a terminal, wraps each line and continues it at the column that `indent`
/// returns.
pub(crate) fn print(text: &[u8], indent: impl Fn(&str) -> usize) -> io::Result<()> {
    let mut out = stdout().lock();
    if !stdout().is_terminal() {
        out.write_all(text)?;
        return out.flush();
    }
    for line in String::from_utf8_lossy(text).lines() {
        writeln!(out, "{}", fit(line, indent(line)))?;
    }
    out.flush()
}

/// Returns the column of the value in a `key: value` line.
pub(crate) fn value_column(line: &str) -> usize {
    let Some((key, rest)) = line.split_once(':').filter(|(key, _)| key.len() < WIDTH / 4) else {
        return 0;
    };
    key.len() + 1 + rest.len() - rest.trim_start().len()
}

/// Wraps a line between words. An overlong word, such as an id, stays whole.
fn fit(line: &str, indent: usize) -> String {
    wrap::lines(line.split_inclusive(' '), indent, WIDTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_with_indent_and_keeps_ids_whole() {
        let id = "ab".repeat(32);
        let line = format!("last refusal:  {} {id} and more", "word ".repeat(12).trim_end());
        let indent = value_column(&line);
        assert_eq!(indent, 15);
        let fitted = fit(&line, indent);
        let lines: Vec<_> = fitted.lines().collect();
        assert!(
            lines.len() == 3 && lines.iter().all(|line| line.chars().count() <= 80),
            "{fitted}"
        );
        assert!(lines[1..].iter().all(|line| line.starts_with(&" ".repeat(15))), "{fitted}");
        assert!(fitted.contains(&id));
        assert_eq!(fit("short", 0), "short");
    }
}
