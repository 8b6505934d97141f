//! Decoding and normalisation of text that users type, paste or save.

mod invitation;

use std::{
    ffi::OsString,
    fs::File,
    io::{self, Read},
    path::Path,
};

use encoding_rs::UTF_8;
use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use id_proto::INVISIBLE;

pub use self::invitation::invitation_in;

/// No-break spaces, which word processors and web pages insert and which look like plain spaces.
const NO_BREAK: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];
/// The error message for text with a no-break space.
pub const NO_BREAK_SPACE: &str =
    "contains a no-break space, which looks like a plain space: retype it";

/// Returns whether `text` starts with a no-break space.
pub fn begins_with_no_break(text: &str) -> bool {
    text.starts_with(NO_BREAK)
}

/// Normalises text so that strings that look equal are equal.
///
/// Trims whitespace and invisible characters, such as a byte-order mark, from both ends, and
/// whitespace from the end of each line. Converts line ends to LF, and applies Unicode NFC.
pub fn seen(text: &str) -> String {
    let text = with_line_feeds(text);
    let is_unseen = |c: char| c.is_whitespace() || INVISIBLE.contains(&c);
    let lines: Vec<_> = text.trim_matches(is_unseen).lines().map(str::trim_end).collect();
    ComposingNormalizerBorrowed::new_nfc().normalize(&lines.join("\n")).into_owned()
}

/// Removes trailing CR and LF, which Windows files leave in arguments and variables.
pub fn without_line_end(text: OsString) -> OsString {
    match text.to_str().map(|text| text.trim_end_matches(['\r', '\n'])) {
        Some(trimmed) if trimmed.len() < text.len() => trimmed.into(),
        _ => text,
    }
}

/// Returns the NFC and NFD forms of `text`.
pub fn spellings(text: &str) -> [String; 2] {
    [
        ComposingNormalizerBorrowed::new_nfc().normalize(text).into_owned(),
        DecomposingNormalizerBorrowed::new_nfd().normalize(text).into_owned(),
    ]
}

/// Converts line ends to LF. A lone CR counts as a line end only if the text has no LF.
pub fn with_line_feeds(text: &str) -> String {
    let text = text.replace("\r\n", "\n");
    if text.contains('\n') { text } else { text.replace('\r', "\n") }
}

/// Returns why text from [`seen`] may differ from what its author intended, or `None`.
pub fn ambiguity(seen: &str) -> Option<&'static str> {
    let is_in = |quote: char| seen.len() > 1 && seen.starts_with(quote) && seen.ends_with(quote);
    if is_in('"') || is_in('\'') {
        return Some("enclosed in quotes, which would become part of the value: remove them");
    }
    if seen.contains(NO_BREAK) {
        return Some(NO_BREAK_SPACE);
    }
    let is_odd = |c: char| INVISIBLE.contains(&c) || (c.is_control() && c != '\n' && c != '\t');
    let why = "contains an invisible character: retype it instead of pasting it";
    seen.contains(is_odd).then_some(why)
}

/// Redacts the tickets in `text`, since they may contain a network's secret.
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

/// Decodes UTF-8, or UTF-16 with a byte-order mark, as Windows saves it. Removes the mark.
///
/// # Errors
///
/// Fails if the bytes are in neither encoding.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, _, has_errors) = UTF_8.decode(bytes);
    if has_errors {
        let why = "invalid text encoding: save the file as UTF-8";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(text.into_owned())
}

/// Like [`decode`], but replaces invalid sequences with U+FFFD. ASCII in a legacy encoding survives.
pub fn decode_lossy(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

/// Reads and [`decode`]s a file. Returns `None`, without reading on, if it exceeds `max` bytes.
///
/// # Errors
///
/// Fails if the file is unreadable or is not text.
pub fn read(path: &Path, max: u64) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max { Ok(None) } else { decode(&bytes).map(Some) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_spellings_normalise_equally() {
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
    fn quotes_and_invisible_characters_are_ambiguous() {
        for text in ["\"office\"", "'office'", "off\u{200b}ice", "off\u{1b}ice", "our\u{a0}office"]
        {
            assert!(ambiguity(text).is_some(), "{text:?}");
        }
        for text in ["office", "\"", "5\" disk", "o'neill", "one\ntwo"] {
            assert_eq!(ambiguity(text), None, "{text:?}");
        }
    }

    #[test]
    fn tickets_are_redacted() {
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
    fn byte_order_mark_selects_encoding() {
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
            assert!(decode_lossy(bytes).contains('\u{fffd}'), "{bytes:?}");
        }
    }
}
