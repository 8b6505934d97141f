//! Reads from a terminal without its line buffer, which holds only 1,024 bytes on macOS.

use std::io::{self, Read, stdin};

use nix::sys::termios::{
    LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr,
};

/// Standard input in non-canonical mode, until this is dropped.
pub(super) struct UnbufferedInput {
    before: Termios,
    has_ended: bool,
}

impl UnbufferedInput {
    pub(super) fn begin() -> io::Result<Self> {
        let before = tcgetattr(stdin())?;
        let mut mode = before.clone();
        mode.local_flags.remove(LocalFlags::ICANON);
        mode.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
        mode.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
        tcsetattr(stdin(), SetArg::TCSANOW, &mode)?;
        Ok(Self { before, has_ended: false })
    }
}

impl Read for UnbufferedInput {
    /// Ends at Ctrl-D, which the terminal no longer interprets.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = if self.has_ended { 0 } else { stdin().read(buffer)? };
        let end_of_file = self.before.control_chars[SpecialCharacterIndices::VEOF as usize];
        let end = buffer[..len].iter().position(|byte| *byte == end_of_file);
        self.has_ended |= end.is_some();
        Ok(end.unwrap_or(len))
    }
}

impl Drop for UnbufferedInput {
    /// Also discards the lines that were pasted after the invitation, which the shell would run.
    fn drop(&mut self) {
        let _ = tcsetattr(stdin(), SetArg::TCSAFLUSH, &self.before);
    }
}
