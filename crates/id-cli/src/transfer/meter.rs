//! Transfer progress on stderr.

use std::{
    io::stderr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use id_terminal::takes_escapes;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};

use crate::{progress::ProgressMode, stderr};

/// Minimum interval between plain lines.
const PLAIN_EVERY: Duration = Duration::from_secs(5);
/// Redraw interval of the bar.
const BAR_EVERY: Duration = Duration::from_millis(100);

const BAR: &str = "{spinner} {bar:30} {bytes}/{total_bytes} {bytes_per_sec} {eta} {wide_msg}";

/// The progress of one blob, alone or as part of a shared total.
#[derive(Debug)]
pub(crate) struct Meter {
    total: Arc<Mutex<Total>>,
    /// This blob's share of the total.
    n_counted: u64,
}

#[derive(Debug)]
struct Total {
    name: String,
    size: u64,
    n_bytes: u64,
    display: Display,
}

#[derive(Debug)]
enum Display {
    Bar(ProgressBar),
    Plain { last: Instant },
    None,
}

impl Meter {
    /// Creates a meter for `size` bytes.
    pub(crate) fn new(mode: ProgressMode, name: &str, size: u64) -> Self {
        let is_terminal = takes_escapes(&stderr());
        let display = match mode {
            ProgressMode::None => Display::None,
            ProgressMode::Auto if !is_terminal => Display::Plain { last: Instant::now() },
            ProgressMode::Plain => Display::Plain { last: Instant::now() },
            ProgressMode::Auto | ProgressMode::Bar => bar(name, size),
        };
        let total = Total { name: name.to_owned(), size, n_bytes: 0, display };
        Self { total: Arc::new(Mutex::new(total)), n_counted: 0 }
    }

    /// Returns a meter for one blob of this total.
    pub(crate) fn part(&self) -> Self {
        Self { total: self.total.clone(), n_counted: 0 }
    }

    /// Sets the number of bytes hashed before an upload.
    pub(crate) fn hashed(&mut self, n_bytes: u64) {
        self.show(n_bytes, "hashed");
    }

    /// Sets the offset at which a transfer resumes.
    pub(crate) fn begin_at(&mut self, n_bytes: u64) {
        let total = self.count(n_bytes);
        if let Display::Bar(bar) = &total.display {
            bar.set_position(total.n_bytes);
            if total.n_bytes == n_bytes {
                // Resumed bytes would distort the speed estimate.
                bar.reset_eta();
            }
        }
    }

    /// Sets the number of bytes transferred.
    pub(crate) fn at(&mut self, n_bytes: u64) {
        self.show(n_bytes, "transferred");
    }

    fn show(&mut self, n_bytes: u64, what: &str) {
        self.count(n_bytes).show(what);
    }

    fn count(&mut self, n_bytes: u64) -> MutexGuard<'_, Total> {
        let mut total = self.total.lock().unwrap_or_else(PoisonError::into_inner);
        // The sizes are untrusted.
        total.n_bytes = (total.n_bytes - self.n_counted).saturating_add(n_bytes);
        self.n_counted = n_bytes;
        total
    }
}

impl Total {
    fn show(&mut self, what: &str) {
        match &mut self.display {
            Display::Bar(bar) => bar.set_position(self.n_bytes),
            Display::Plain { last } if last.elapsed() >= PLAIN_EVERY => {
                stderr::note(&line(&self.name, self.n_bytes, self.size, what));
                *last = Instant::now();
            }
            Display::Plain { .. } | Display::None => {}
        }
    }
}

impl Drop for Total {
    fn drop(&mut self) {
        if let Display::Bar(bar) = &self.display {
            bar.finish_and_clear();
        }
    }
}

fn bar(name: &str, size: u64) -> Display {
    let style = ProgressStyle::with_template(BAR).expect("the template is well formed");
    let name = id_render::sanitize::text(name).into_owned();
    let bar = ProgressBar::new(size).with_style(style).with_message(name);
    bar.enable_steady_tick(BAR_EVERY);
    Display::Bar(bar)
}

fn line(name: &str, n_bytes: u64, size: u64, what: &str) -> String {
    format!("{name}: {} of {} {what}", HumanBytes(n_bytes), HumanBytes(size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_line_shows_progress() {
        assert_eq!(line("a", 1536, 1 << 30, "transferred"), "a: 1.50 KiB of 1.00 GiB transferred");
    }
    #[test]
    fn total_survives_a_restarted_part() {
        let all = Meter::new(ProgressMode::None, "photos", 30);
        let (mut a, mut b) = (all.part(), all.part());
        a.hashed(10);
        b.at(7);
        a.begin_at(0);
        a.at(4);
        assert_eq!(all.total.lock().unwrap().n_bytes, 11);
    }
}
