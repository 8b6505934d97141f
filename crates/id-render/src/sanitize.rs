//! Makes untrusted text safe for terminals, where it could move the cursor, change colours, forge a
//! table row or reverse the text direction.
//!
//! Text output replaces such characters. JSON must be lossless, so it escapes them as `\uXXXX`.

use std::borrow::Cow;

/// The substitute for each unsafe character.
const REPLACEMENT: char = char::REPLACEMENT_CHARACTER;

/// Replaces control characters, line separators and bidirectional controls with U+FFFD.
pub fn text(text: &str) -> Cow<'_, str> {
    if !text.contains(is_hostile) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().map(|c| if is_hostile(c) { REPLACEMENT } else { c }).collect())
}

/// Escapes unsafe characters in encoded JSON as `\uXXXX`, which preserves its meaning.
///
/// The encoder has already escaped C0 controls in strings; whitespace between tokens is kept.
pub fn json(encoded: &str) -> Cow<'_, str> {
    let is_raw = |c: char| is_hostile(c) && !matches!(c, '\n' | '\r' | '\t');
    // Without an early exit, the compiler tests many bytes at once.
    let is_plain = |all, byte| all & matches!(byte, b' '..=b'~' | b'\n');
    if encoded.bytes().fold(true, is_plain) || !encoded.contains(is_raw) {
        return Cow::Borrowed(encoded);
    }
    let mut escaped = String::with_capacity(encoded.len() + 16);
    for c in encoded.chars() {
        match is_raw(c) {
            // All are in the Basic Multilingual Plane, so no surrogate pair is needed.
            true => escaped.push_str(&format!("\\u{:04x}", u32::from(c))),
            false => escaped.push(c),
        }
    }
    Cow::Owned(escaped)
}

/// Returns whether `c` is a control character (C0, DEL, C1), a line or paragraph separator, or a
/// bidirectional control.
fn is_hostile(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{061c}'
                | '\u{200e}'
                | '\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2066}'..='\u{2069}'
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_text_of_any_script_is_untouched() {
        for name in ["", "oak", "Größe", "日本", "🦀 crab", "عربى", "👩‍👩‍👧"]
        {
            assert!(matches!(text(name), Cow::Borrowed(same) if same == name), "{name}");
        }
    }

    #[test]
    fn no_control_character_reaches_a_terminal() {
        assert_eq!(text("a\x1b[31mred\x07"), "a\u{fffd}[31mred\u{fffd}");
        assert_eq!(text("two\nlines\r\tand a tab"), "two\u{fffd}lines\u{fffd}\u{fffd}and a tab");
        assert_eq!(text("\u{9b}31m \u{7f}"), "\u{fffd}31m \u{fffd}");
    }

    #[test]
    fn bidi_controls_are_replaced() {
        let controls = ('\u{202a}'..='\u{202e}')
            .chain('\u{2066}'..='\u{2069}')
            .chain(['\u{200e}', '\u{200f}', '\u{061c}', '\u{2028}', '\u{2029}']);
        for control in controls {
            assert_eq!(text(&format!("a{control}b")), "a\u{fffd}b", "{control:?}");
        }
    }

    #[test]
    fn json_escaping_is_lossless() {
        let name = "\u{202e}txt\u{9b}\u{7f}\n\u{2028}é";
        let encoded = serde_json::to_string(name).unwrap();
        let escaped = json(&encoded);
        assert_eq!(escaped, "\"\\u202etxt\\u009b\\u007f\\n\\u2028é\"");
        assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), name);
    }

    #[test]
    fn line_breaks_between_tokens_stay() {
        assert_eq!(json("{\n  \"a\": 1\n}\n"), "{\n  \"a\": 1\n}\n");
    }
}
