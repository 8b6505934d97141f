//! Text as people type, paste and save it: what looks the same is the same.

use std::{
    ffi::OsString,
    fs::File,
    io::{self, Read},
    path::Path,
};

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use id_proto::INVISIBLE;

/// Blanks that word processors and web pages write between words that belong together; they look like any other.
const NO_BREAK: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];
/// What to do about one.
pub const NO_BREAK_SPACE: &str =
    "there is a no-break space in it, which looks like a plain one: type it anew";

/// Whether the text begins with one.
pub fn begins_with_no_break(text: &str) -> bool {
    text.starts_with(NO_BREAK)
}

/// The text that is seen: no byte-order mark, no blanks around it or at the ends of lines, one kind of line end, and a letter
/// with its accents as one character.
pub fn seen(text: &str) -> String {
    let text = with_line_feeds(text);
    let is_unseen = |c: char| c.is_whitespace() || INVISIBLE.contains(&c);
    let lines: Vec<_> = text.trim_matches(is_unseen).lines().map(str::trim_end).collect();
    ComposingNormalizerBorrowed::new_nfc().normalize(&lines.join("\n")).into_owned()
}

/// An argument or variable without the line end that a file saved on Windows leaves behind it.
pub fn without_line_end(text: OsString) -> OsString {
    match text.to_str().map(|text| text.trim_end_matches(['\r', '\n'])) {
        Some(trimmed) if trimmed.len() < text.len() => trimmed.into(),
        _ => text,
    }
}

/// The text with each letter and its accents as one character, and as several.
pub fn spellings(text: &str) -> [String; 2] {
    [
        ComposingNormalizerBorrowed::new_nfc().normalize(text).into_owned(),
        DecomposingNormalizerBorrowed::new_nfd().normalize(text).into_owned(),
    ]
}

/// The text with the line ends of Unix, whoever has saved it. A single carriage return ends a line only where nothing else does.
pub fn with_line_feeds(text: &str) -> String {
    let text = text.replace("\r\n", "\n");
    if text.contains('\n') { text } else { text.replace('\r', "\n") }
}

/// Why a text that was [`seen`] may mean something else than what its writer sees; `None` if it can't.
pub fn ambiguity(seen: &str) -> Option<&'static str> {
    let is_in = |quote: char| seen.len() > 1 && seen.starts_with(quote) && seen.ends_with(quote);
    if is_in('"') || is_in('\'') {
        return Some("it is in quotes, which would be a part of it: leave them out");
    }
    if seen.contains(NO_BREAK) {
        return Some(NO_BREAK_SPACE);
    }
    let is_odd = |c: char| INVISIBLE.contains(&c) || (c.is_control() && c != '\n' && c != '\t');
    let why = "there is a character in it that nobody sees: type it anew, instead of pasting it";
    seen.contains(is_odd).then_some(why)
}

/// The text without the tickets in it, which may hold a network's secret.
pub fn without_tickets(text: &str) -> String {
    const KIND: &str = "idticket";
    let lower = text.to_ascii_lowercase();
    let (mut shown, mut done) = (String::new(), 0);
    while let Some(at) = lower[done..].find(KIND) {
        let begin = done + at + KIND.len();
        let is_of_ticket = |c: char| c.is_ascii_alphanumeric();
        let end = lower[begin..].find(|c| !is_of_ticket(c)).map_or(lower.len(), |len| begin + len);
        shown += &text[done..begin];
        done = end;
        if end > begin {
            shown.push('…');
            done += ["…", "..."]
                .into_iter()
                .find(|it| text[end..].starts_with(*it))
                .map_or(0, str::len);
        }
    }
    shown + &text[done..]
}

/// The text of a file's bytes: UTF-8, or UTF-16 that begins with a byte-order mark, as Windows saves it. The mark is no part of it.
///
/// # Errors
///
/// If it is neither.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => std::str::from_utf8(rest).ok().map(str::to_owned),
        bytes => std::str::from_utf8(bytes).ok().map(str::to_owned),
    };
    let why = "it isn't text in UTF-8: save it with that encoding";
    text.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, why))
}

/// The same in UTF-8 and without a mark; what has none isn't looked at.
///
/// # Errors
///
/// If it has a mark, and isn't the text that this says.
pub fn without_mark(bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    match bytes.as_slice() {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0xef, 0xbb, 0xbf, ..] => {
            decode(&bytes).map(String::into_bytes)
        }
        _ => Ok(bytes),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, odd) = bytes.as_chunks::<2>();
    let units = pairs.iter().copied().map(unit);
    let text = char::decode_utf16(units).collect::<Result<_, _>>().ok();
    text.filter(|_| odd.is_empty())
}

/// Reads a file as [`decode`] does; `None` if it has more than `max` bytes, of which no more are read.
///
/// # Errors
///
/// If it can't be read, or holds no text.
pub fn read(path: &Path, max: u64) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max { Ok(None) } else { decode(&bytes).map(Some) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_looks_the_same_is_the_same() {
        for text in [
            "b\u{fc}ro",
            "bu\u{308}ro",
            "\u{feff}b\u{fc}ro",
            " b\u{fc}ro\t\r\n",
            "b\u{fc}ro\u{200b}\n\n",
        ] {
            assert_eq!(seen(text), "b\u{fc}ro", "{text:?}");
        }
        for text in ["one\ntwo", "one\r\ntwo\r\n", "one \ntwo", "one\rtwo"] {
            assert_eq!(seen(text), "one\ntwo", "{text:?}");
        }
        assert_eq!(seen("two  words"), "two  words");
    }

    #[test]
    fn text_that_may_mean_something_else_is_ambiguous() {
        for text in ["\"office\"", "'office'", "off\u{200b}ice", "off\u{1b}ice", "our\u{a0}office"]
        {
            assert!(ambiguity(text).is_some(), "{text:?}");
        }
        for text in ["office", "\"", "5\" disk", "o'neill", "one\ntwo"] {
            assert_eq!(ambiguity(text), None, "{text:?}");
        }
    }

    #[test]
    fn tickets_are_not_shown() {
        for (text, shown) in [
            ("no `\"idticketabc234\"`, and IDTICKETABC", "no `\"idticket…\"`, and IDTICKET…"),
            ("idticket…", "idticket…"),
            ("idticketabc… idticketabc...", "idticket… idticket…"),
            ("b\u{fc}ro", "b\u{fc}ro"),
        ] {
            assert_eq!(without_tickets(text), shown);
        }
    }

    #[test]
    fn files_are_text_in_each_encoding_that_they_name() {
        let utf16 = |mark: [u8; 2], bytes: fn(u16) -> [u8; 2]| {
            let text = "b\u{fc}ro".encode_utf16().flat_map(bytes);
            mark.into_iter().chain(text).collect::<Vec<_>>()
        };
        let plain = "b\u{fc}ro".as_bytes().to_vec();
        let marked = [&[0xef, 0xbb, 0xbf][..], &plain].concat();
        let (little, big) =
            (u16::to_le_bytes as fn(u16) -> [u8; 2], u16::to_be_bytes as fn(u16) -> _);
        for bytes in [plain, marked, utf16([0xff, 0xfe], little), utf16([0xfe, 0xff], big)] {
            assert_eq!(decode(&bytes).unwrap(), "b\u{fc}ro", "{bytes:?}");
        }
        for bytes in [&b"b\xfcro"[..], &[0xff, 0xfe, 0], &[0xff, 0xfe, 0, 0xd8]] {
            assert!(decode(bytes).is_err(), "{bytes:?}");
        }
    }
}
