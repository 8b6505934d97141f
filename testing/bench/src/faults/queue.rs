//! Delay without netem: a TUN device that returns each packet later.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use tappers::{Interface, Tun};

const PEAK_DELAY: Duration = Duration::from_secs(3);
/// The queue fills for this long, stays full for as long, and is empty for twice as long.
const RAMP: Duration = Duration::from_secs(5);
/// Packets that are read but not yet queued. Origin: a guess; the device buffers further ones.
const BACKLOG: usize = 1024;

/// Returns the delays of a buffer that repeatedly fills for `duration`, and then stays empty.
pub(super) fn bufferbloat(duration: Duration) -> impl Fn(Duration) -> Duration {
    move |now| {
        let ramps = now.div_duration_f64(RAMP) % 4.0;
        match now < duration && ramps < 2.0 {
            true => PEAK_DELAY.mul_f64(ramps.min(1.0)),
            false => Duration::ZERO,
        }
    }
}

/// Creates the device. `delay` maps the time since then to the delay of a packet that arrives.
pub(super) fn spawn(
    device: &str,
    delay: impl Fn(Duration) -> Duration + Send + 'static,
) -> Result<()> {
    let tun = Tun::new_named(Interface::new(device)?).context("can't create a TUN device")?;
    let tun = Arc::new(tun);
    let (reader, (sender, packets)) = (Arc::clone(&tun), sync_channel(BACKLOG));
    thread::spawn(move || {
        let mut buffer = vec![0; usize::from(u16::MAX)];
        while let Ok(len) = reader.recv(&mut buffer)
            && sender.send(buffer[..len].to_vec()).is_ok()
        {}
    });
    thread::spawn(move || forward(&packets, &tun, delay));
    Ok(())
}

fn forward(packets: &Receiver<Vec<u8>>, tun: &Tun, delay: impl Fn(Duration) -> Duration) {
    let (start, mut queue) = (Instant::now(), Queue::default());
    loop {
        let due = queue.next_due().unwrap_or(Duration::MAX);
        match packets.recv_timeout(due.saturating_sub(start.elapsed())) {
            Ok(packet) => {
                let now = start.elapsed();
                queue.push(now + delay(now), packet);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        while let Some(packet) = queue.pop(start.elapsed()) {
            let _ = tun.send(&packet);
        }
    }
}

/// A queue of delayed IPv4 packets, in order for each source and destination.
#[derive(Debug, Default)]
struct Queue {
    /// Packets by due time and arrival order.
    packets: BTreeMap<(Duration, u64), Vec<u8>>,
    /// The due time of the last packet of each pair of addresses.
    last_due: HashMap<Vec<u8>, Duration>,
    n_pushed: u64,
}

impl Queue {
    fn push(&mut self, earliest: Duration, packet: Vec<u8>) {
        let Some(addrs) = packet.get(12..20).filter(|_| packet[0] >> 4 == 4) else { return };
        let due = self.last_due.entry(addrs.to_vec()).or_default();
        *due = earliest.max(*due);
        self.packets.insert((*due, self.n_pushed), packet);
        self.n_pushed += 1;
    }

    fn pop(&mut self, now: Duration) -> Option<Vec<u8>> {
        Some(self.packets.first_entry().filter(|first| first.key().0 <= now)?.remove())
    }

    fn next_due(&self) -> Option<Duration> {
        self.packets.keys().next().map(|(due, _)| *due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(destination: u8, payload: u8) -> Vec<u8> {
        [&[0x45; 19][..], &[destination, payload]].concat()
    }

    #[test]
    fn delay_rises_holds_and_vanishes() {
        let delay_at = bufferbloat(Duration::from_secs(40));
        let delay = |ms| delay_at(Duration::from_millis(ms)).as_millis();
        let times = [0, 2_500, 5_000, 9_999, 10_000, 22_500, 45_000];
        assert_eq!(times.map(delay), [0, 1_500, 3_000, 3_000, 0, 1_500, 0]);
    }

    #[test]
    fn packets_of_one_flow_stay_in_order() {
        let secs = Duration::from_secs;
        let mut queue = Queue::default();
        queue.push(secs(12), packet(1, 1));
        queue.push(secs(10), packet(1, 0));
        queue.push(secs(10), packet(2, 2));
        assert_eq!(queue.pop(secs(10)), Some(packet(2, 2)));
        assert_eq!((queue.pop(secs(11)), queue.next_due()), (None, Some(secs(12))));
        assert_eq!(queue.pop(secs(12)), Some(packet(1, 1)));
        assert_eq!(queue.pop(secs(12)), Some(packet(1, 0)));
    }
}
