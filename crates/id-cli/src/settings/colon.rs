//! Splitting of `FILE:NAME` and `NAME:PATH`, aware of Windows drive letters.

/// Splits at the last colon that doesn't belong to a drive.
pub(super) fn split(text: &str) -> Option<(&str, &str)> {
    split_of(text, cfg!(windows))
}

fn split_of(text: &str, has_drives: bool) -> Option<(&str, &str)> {
    let mut colons = text.rmatch_indices(':').map(|(at, _)| at);
    let at = colons.find(|at| !has_drives || !is_drive_colon(text, *at))?;
    Some((&text[..at], &text[at + 1..]))
}

/// Returns whether the colon at `at` belongs to a drive such as `C:\`, at the start of the text or
/// after another colon.
fn is_drive_colon(text: &str, at: usize) -> bool {
    let (before, behind) = (&text.as_bytes()[..at], &text[at + 1..]);
    let is_letter = before.last().is_some_and(u8::is_ascii_alphabetic);
    let begins = before.len() == 1 || before.len() > 1 && before[before.len() - 2] == b':';
    is_letter && begins && behind.starts_with(['\\', '/'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colon_of_a_drive_separates_nothing() {
        for (text, expected) in [
            (r"plan:C:\docs\plan.pdf", Some(("plan", r"C:\docs\plan.pdf"))),
            (r"C:\docs\plan.pdf:plan", Some((r"C:\docs\plan.pdf", "plan"))),
            (r"C:\docs\plan.pdf", None),
            ("C:/docs/plan.pdf:a/b", Some(("C:/docs/plan.pdf", "a/b"))),
            ("plan:C", Some(("plan", "C"))),
            ("plan:", Some(("plan", ""))),
            ("\u{e9}:/x", Some(("\u{e9}", "/x"))),
            ("plan", None),
        ] {
            assert_eq!(split_of(text, true), expected, "{text}");
        }
        assert_eq!(split_of("a:b:/c", false), Some(("a:b", "/c")));
    }
}
