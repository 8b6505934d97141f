//! Word wrapping, and the width of the terminal.
//!
//! textwrap would move an overlong value, such as a ticket, away from its key, and its word
//! separators cannot depend on the line's width, as that of [`message`] does.

use std::io::{stderr, stdout};

use terminal_size::{Width, terminal_size_of};
use unicode_width::UnicodeWidthStr;

/// Returns the number of columns, if stdout is a terminal.
pub(crate) fn stdout_width() -> Option<usize> {
    terminal_size_of(stdout()).map(|(Width(width), _)| width.into())
}

/// Returns the number of columns, if stderr is a terminal.
pub(crate) fn stderr_width() -> Option<usize> {
    terminal_size_of(stderr()).map(|(Width(width), _)| width.into())
}

/// Joins `words`, which include their separators, into lines of at most `max` columns, and
/// indents all but the first. An overlong word, such as an id, stays whole.
pub(crate) fn lines<'a>(words: impl Iterator<Item = &'a str>, indent: usize, max: usize) -> String {
    let (mut fitted, mut width) = (String::new(), 0);
    for word in words {
        let len = word.trim_end().width();
        if len > 0 && width + len > max && width > indent {
            fitted.truncate(fitted.trim_end().len());
            fitted += "\n";
            fitted += &" ".repeat(indent);
            width = indent;
        }
        fitted += word;
        width += word.width();
    }
    fitted
}

/// Wraps a message. A command in backticks stays on one line if it can, so that it can be copied.
pub(crate) fn message(text: &str, max: usize) -> String {
    const INDENT: usize = 2;
    let mut is_quoted = false;
    let phrases = text.split_inclusive(|c| {
        is_quoted ^= c == '`';
        c == ' ' && !is_quoted
    });
    let words = phrases.flat_map(|phrase| {
        let is_long = phrase.width() + INDENT > max;
        phrase.split_inclusive(move |c| is_long && c == ' ')
    });
    lines(words, INDENT, max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_keeps_words_and_commands_whole() {
        let text = "error: no peer responds; `id-cli doctor` tests them";
        assert_eq!(message(text, 80), text);
        assert_eq!(message(text, 34), "error: no peer responds;\n  `id-cli doctor` tests them");
        assert_eq!(message("`id-cli doctor`", 10), "`id-cli\n  doctor`");
    }

    #[test]
    fn width_counts_columns() {
        assert_eq!(message("東京 大阪", 8), "東京\n  大阪");
        assert_eq!(message("bu\u{308}ro bu\u{308}ro", 9), "bu\u{308}ro bu\u{308}ro");
    }
}
