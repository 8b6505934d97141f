//! Lines from a pipe or a file.

use std::io::{BufReader, Read};

use anyhow::{Context, Result};
use encoding_rs::UTF_8;

use crate::exit::CliError;

/// Maximum line length in bytes. Origin: room for a dozen of the longest tickets.
const MAX_LINE: usize = 64 * 1024;

/// A line reader for scripts. A line ends with LF, CR LF or CR.
pub(super) struct Script<R> {
    lines: BufReader<R>,
    number: u64,
    /// Whether the last byte was a CR. Looking ahead for an LF would block on a pipe.
    is_after_cr: bool,
}

impl<R: Read> Script<R> {
    pub(super) fn new(from: R) -> Self {
        Self { lines: BufReader::new(from), number: 0, is_after_cr: false }
    }

    /// Returns the next line, or `None` at the end.
    pub(super) fn next_line(&mut self) -> Result<Option<String>> {
        let (mut line, mut has_end) = (Vec::new(), false);
        for byte in self.lines.by_ref().bytes() {
            let byte = byte.context("can't read the script")?;
            let is_after_cr = std::mem::replace(&mut self.is_after_cr, byte == b'\r');
            match byte {
                b'\n' if is_after_cr => {}
                b'\n' | b'\r' => has_end = true,
                _ => line.push(byte),
            }
            if has_end || line.len() > MAX_LINE {
                break;
            }
        }
        if line.is_empty() && !has_end {
            return Ok(None);
        }
        self.number += 1;
        let number = self.number;
        if line.len() > MAX_LINE {
            return Err(CliError::usage(format!("line {number} is longer than 64 KiB")).into());
        }
        let (line, has_errors) = UTF_8.decode_with_bom_removal(&line);
        if has_errors {
            return Err(CliError::usage(format!("line {number} is not valid UTF-8")).into());
        }
        Ok(Some(line.into_owned()))
    }

    /// Returns the number of the last line read, starting at 1.
    pub(super) fn line_number(&self) -> u64 {
        self.number
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_counted_and_the_last_may_lack_its_end() {
        let mut script = Script::new(&b"status\n\nping"[..]);
        assert_eq!(script.next_line().unwrap().as_deref(), Some("status"));
        assert_eq!(script.next_line().unwrap().as_deref(), Some(""));
        assert_eq!(script.next_line().unwrap().as_deref(), Some("ping"));
        assert_eq!(script.line_number(), 3);
        assert_eq!(script.next_line().unwrap(), None);
    }

    #[test]
    fn bom_and_crlf_are_ignored() {
        let mut script = Script::new("\u{feff}cat a\r\nquit\r\n".as_bytes());
        assert_eq!(script.next_line().unwrap().as_deref(), Some("cat a"));
        assert_eq!(script.next_line().unwrap().as_deref(), Some("quit"));
    }

    #[test]
    fn every_kind_of_line_end_counts_once() {
        let mut script = Script::new(&b"# a\rb\r\rc\r\n\nd\r\n"[..]);
        let lines: Vec<_> = std::iter::from_fn(|| script.next_line().unwrap()).collect();
        assert_eq!(lines, ["# a", "b", "", "c", "", "d"]);
    }

    #[test]
    fn overlong_and_binary_lines_are_rejected() {
        let mut endless = Script::new(std::io::repeat(b'a'));
        assert!(endless.next_line().unwrap_err().to_string().contains("longer than 64 KiB"));
        let mut binary = Script::new(&b"ok\n\xff\n"[..]);
        assert!(binary.next_line().is_ok());
        assert!(binary.next_line().unwrap_err().to_string().contains("line 2 is not valid UTF-8"));
    }
}
