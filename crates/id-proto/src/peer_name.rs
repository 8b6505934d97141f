//! The comparison of peers' names. Like host names, they ignore case and a final dot.

/// Returns the form in which names are compared, for use as the key of a map.
pub fn name_key(name: &str) -> String {
    name.trim().trim_end_matches('.').to_lowercase()
}

/// Returns whether two spellings are the same name.
pub fn is_same_name(a: &str, b: &str) -> bool {
    name_key(a) == name_key(b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_case_blanks_and_a_final_dot_are_ignored() {
        for (a, b) in [("DESKTOP-7Q2LM4", "desktop-7q2lm4"), ("db.lan.", " DB.lan"), ("Äsh", "äsh")]
        {
            assert!(is_same_name(a, b), "{a}");
        }
        for (a, b) in [("db", "db.lan"), ("db-1", "db_1"), ("äsh", "ash"), (".db", "db")] {
            assert!(!is_same_name(a, b), "{a}");
        }
    }
}
