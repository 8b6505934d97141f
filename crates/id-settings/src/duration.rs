//! The parser of all durations in flags and settings.

use std::time::Duration;

/// Parses a number of seconds, such as `90` or `2.5`, or a time with units, such as `90s`, `5m`,
/// `1d` or `1h 30m`. Zero is valid: the caller checks the range.
pub fn parse(text: &str) -> Option<Duration> {
    parse_in(text, Duration::from_secs(1))
}

/// Like [`parse`], but a bare number counts in `unit`.
pub fn parse_in(text: &str, unit: Duration) -> Option<Duration> {
    match text.trim().parse::<f64>() {
        Ok(number) => Duration::try_from_secs_f64(number * unit.as_secs_f64()).ok(),
        Err(_) => humantime::parse_duration(text).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_numbers_and_units_are_accepted() {
        let cases = [
            ("90", 90_000),
            ("90s", 90_000),
            ("5m", 300_000),
            ("1d", 86_400_000),
            ("1h 30m", 5_400_000),
            ("1500ms", 1_500),
            ("2.5", 2_500),
            ("1e3", 1_000_000),
            (" +7 ", 7_000),
            ("0", 0),
        ];
        for (text, millis) in cases {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_rejected() {
        for text in ["", "-1", "-1s", "nan", "inf", "1e300", "soon", "5x", "s"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn unit_applies_only_to_bare_numbers() {
        let hour = Duration::from_secs(3600);
        assert_eq!(parse_in("72", hour), Some(72 * hour));
        assert_eq!(parse_in("1d", hour), Some(24 * hour));
    }
}
