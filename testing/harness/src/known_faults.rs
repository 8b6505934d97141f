//! The expected failures in `testing/known-faults.txt`.

use std::{collections::BTreeMap, fmt::Display, fs};

/// The file is read at run time, so that an edit rebuilds nothing.
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../known-faults.txt");

/// The cases of one check that are known to fail.
#[derive(Debug)]
pub struct KnownFaults(BTreeMap<String, Fault>);

#[derive(Debug)]
struct Fault {
    /// Whether the case may also pass, because it runs in real time.
    is_sporadic: bool,
    /// The start of the failure's message.
    symptom: String,
}

impl KnownFaults {
    /// Reads the known faults of `check`.
    ///
    /// # Panics
    ///
    /// Panics if the file is missing or invalid.
    pub fn of(check: &str) -> Self {
        Self::parse(&fs::read_to_string(FILE).expect(FILE), check)
    }

    fn parse(text: &str, check: &str) -> Self {
        let lines = text.lines().filter(|it| !it.is_empty() && !it.starts_with('#'));
        let faults = lines.filter_map(|line| {
            let [name, case, when @ ("always" | "sometimes"), symptom] =
                line.split('|').map(str::trim).collect::<Vec<_>>()[..]
            else {
                panic!("invalid known fault {line:?}")
            };
            let fault = Fault { is_sporadic: when == "sometimes", symptom: symptom.to_owned() };
            (name == check).then(|| (case.to_owned(), fault))
        });
        Self(faults.collect())
    }

    /// Returns whether a case is listed.
    pub fn has(&self, case: impl Display) -> bool {
        self.0.contains_key(&case.to_string())
    }

    /// Compares the result of a case with the list.
    ///
    /// # Errors
    ///
    /// Fails if the case has failed in a way that is not listed, or has passed although it is listed
    /// as always failing.
    pub fn judge(&self, case: impl Display, result: Result<(), String>) -> Result<(), String> {
        match (self.0.get(&case.to_string()), result) {
            (Some(fault), Err(what)) if what.starts_with(&fault.symptom) => Ok(()),
            (Some(fault), Ok(())) if !fault.is_sporadic => {
                Err("passes now: remove it from testing/known-faults.txt".to_owned())
            }
            (_, result) => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listed_failure_is_expected() {
        let text = "# why\na | 1 | always | Late\na | 2 | sometimes | Late\nb | 3 | always | Late";
        let known = KnownFaults::parse(text, "a");
        let results = [Ok(()), Err("Late by 3 s".to_owned()), Err("Wrong".to_owned())];
        let accepted = |case: u32| results.clone().map(|it| known.judge(case, it).is_ok());
        let expected = [[false, true, false], [true, true, false], [true, false, false]];
        assert_eq!([1, 2, 3].map(accepted), expected);
    }
}
