//! The stdout and stderr of `watch --exec` and its command. Neither waits for a stalled reader.

use std::{
    io::{self, stdout},
    process::Stdio,
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use id_render::{events::EventLine, model::generated_at};
use id_terminal::OutputQueue;
use tokio::{process::Command, task::spawn_blocking, time::sleep};

use self::relay::Relay;
use crate::{output::watch::print_event, stderr};

/// Interval between checks of a congested output. Origin: a guess.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

static TEXT: LazyLock<OutputQueue> = LazyLock::new(|| {
    OutputQueue::spawn(stdout(), |n| format!("{} ~ {n} lines were dropped\n", now()))
});
static JSON: LazyLock<OutputQueue> = LazyLock::new(|| {
    OutputQueue::spawn(stdout(), |n| {
        format!("{}\n", EventLine::missed(Some(n), SystemTime::now()).to_json())
    })
});

fn now() -> String {
    generated_at(SystemTime::now())
}

pub(super) struct Outputs {
    out: Output,
    /// `None` if stderr is the same file as stdout. One queue then keeps their lines in order.
    err: Option<Output>,
    json: bool,
}

struct Output {
    queue: &'static OutputQueue,
    relay: Relay,
    /// Whether it is a terminal or a file, which the command gets directly unless it is blocked.
    is_inherited: bool,
}

impl Outputs {
    pub(super) fn new(json: bool) -> io::Result<Self> {
        let [out, err] = relay::Target::of_outputs();
        let output = |queue, target: &relay::Target| {
            io::Result::Ok(Output {
                queue,
                relay: Relay::new()?,
                is_inherited: target.is_inherited,
            })
        };
        if out.id.is_some() && out.id == err.id {
            return Ok(Self { out: output(stderr::queue(), &out)?, err: None, json });
        }
        let out = output(if json { &*JSON } else { &*TEXT }, &out)?;
        Ok(Self { out, err: Some(output(stderr::queue(), &err)?), json })
    }

    /// Prints an event. Waits for a slow reader, but not for a stalled one.
    pub(super) async fn print(&self, event: &EventLine) {
        self.out.await_room().await;
        if self.json {
            return self.out.queue.push((event.to_json() + "\n").as_bytes());
        }
        let mut text = Vec::new();
        print_event(event, &mut text).expect("writing to a Vec cannot fail");
        self.out.queue.push(&text);
    }

    /// Returns why stdout has lost lines, if it has since the start.
    pub(super) fn fault(&self) -> Option<String> {
        let queue = self.out.queue;
        let is_unread = || (queue.n_dropped() > 0).then(|| "stdout is not read".to_owned());
        queue.take_error().map(|it| it.to_string()).or_else(is_unread)
    }

    /// Sets the outputs of `command`.
    pub(super) async fn connect(&self, command: &mut Command) -> io::Result<()> {
        command.stdout(self.out.stdio().await?);
        command.stderr(self.err.as_ref().unwrap_or(&self.out).stdio().await?);
        Ok(())
    }

    /// Passes on the output of commands, also of those in the background. Cancel safe.
    pub(super) async fn relay(&self) -> ! {
        let Some(err) = &self.err else { self.out.relay().await };
        tokio::select! {
            never = self.out.relay() => never,
            never = err.relay() => never,
        }
    }

    /// Passes on the rest of a finished command's output, so that it precedes the next line.
    pub(super) fn drain(&self) {
        self.err.iter().chain([&self.out]).for_each(|it| it.relay.drain(it.queue));
    }

    /// Waits until stdout has taken all lines or has stalled, and hands the relays over.
    pub(super) async fn close(self) {
        self.drain();
        let queue = self.out.queue;
        let _ = spawn_blocking(move || queue.flush()).await;
        // After a failure, a command that is still running gets SIGPIPE when it prints.
        let _ = self.out.relay.hand_over(stdout().into());
        let _ = self.err.map(|it| it.relay.hand_over(io::stderr().into()));
    }
}

impl Output {
    async fn await_room(&self) {
        while self.queue.is_congested() {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn stdio(&self) -> io::Result<Stdio> {
        let queue = self.queue;
        if self.is_inherited && spawn_blocking(move || queue.flush_briefly()).await? {
            return Ok(Stdio::inherit());
        }
        self.relay.stdio()
    }

    async fn relay(&self) -> ! {
        loop {
            self.await_room().await;
            self.relay.pass_on(self.queue).await;
        }
    }
}

#[cfg(unix)]
mod relay {
    use std::{
        fs::File,
        future::pending,
        io::{self, IsTerminal},
        os::{
            fd::{AsFd, BorrowedFd, OwnedFd},
            unix::fs::MetadataExt,
        },
        process::Stdio,
    };

    use id_terminal::OutputQueue;
    use tokio::{
        net::unix::pipe::{Receiver, pipe},
        process::Command,
    };

    /// Origin: the capacity of a pipe on Linux, which one read must empty.
    const BUFFER_LEN: usize = 64 << 10;

    /// The file behind an output.
    pub(super) struct Target {
        pub(super) id: Option<(u64, u64)>,
        pub(super) is_inherited: bool,
    }

    impl Target {
        pub(super) fn of_outputs() -> [Self; 2] {
            [io::stdout().as_fd(), io::stderr().as_fd()].map(Self::of)
        }

        fn of(fd: BorrowedFd<'_>) -> Self {
            let file = fd.try_clone_to_owned().and_then(|it| File::from(it).metadata()).ok();
            let is_inherited = fd.is_terminal() || file.as_ref().is_some_and(|it| it.is_file());
            Self { id: file.map(|it| (it.dev(), it.ino())), is_inherited }
        }
    }

    /// The pipe to which all commands write. It stays open and is always read, so a command gets
    /// no SIGPIPE and does not block.
    pub(super) struct Relay {
        reader: Receiver,
        writer: OwnedFd,
    }

    impl Relay {
        pub(super) fn new() -> io::Result<Self> {
            let (writer, reader) = pipe()?;
            Ok(Self { reader, writer: writer.into_blocking_fd()? })
        }

        pub(super) fn stdio(&self) -> io::Result<Stdio> {
            Ok(self.writer.try_clone()?.into())
        }

        /// Waits for output, and queues it. Cancel safe.
        pub(super) async fn pass_on(&self, queue: &OutputQueue) {
            // This fails only while the runtime shuts down.
            let Ok(()) = self.reader.readable().await else { return pending().await };
            let _ = self.reader.try_io(|| self.read_into(queue));
            tokio::task::yield_now().await;
        }

        /// Queues the output that is in the pipe.
        pub(super) fn drain(&self, queue: &OutputQueue) {
            let _ = self.read_into(queue);
        }

        /// Lets `cat` pass on the output of commands that outlive `watch`: those that handle their
        /// SIGTERM, and those in the background. It ends with the last of them.
        pub(super) fn hand_over(self, output: Stdio) -> io::Result<()> {
            let reader = self.reader.into_blocking_fd()?;
            let mut cat = Command::new("/bin/sh");
            cat.args(["-c", "cat || cat >/dev/null"]).process_group(0);
            cat.stdin(reader).stdout(output).stderr(Stdio::null()).spawn().map(drop)
        }

        fn read_into(&self, queue: &OutputQueue) -> io::Result<()> {
            let mut buffer = vec![0; BUFFER_LEN];
            let len = nix::unistd::read(&self.reader, &mut buffer)?;
            buffer[..len].split_inclusive(|it| *it == b'\n').for_each(|line| queue.push(line));
            Ok(())
        }
    }
}

/// On Windows, a command always writes to the outputs directly.
#[cfg(not(unix))]
mod relay {
    use std::{io, process::Stdio};

    use id_terminal::OutputQueue;

    pub(super) struct Target {
        pub(super) id: Option<(u64, u64)>,
        pub(super) is_inherited: bool,
    }

    impl Target {
        pub(super) fn of_outputs() -> [Self; 2] {
            [(); 2].map(|()| Self { id: None, is_inherited: true })
        }
    }

    pub(super) struct Relay;

    impl Relay {
        pub(super) fn new() -> io::Result<Self> {
            Ok(Self)
        }

        pub(super) fn stdio(&self) -> io::Result<Stdio> {
            Ok(Stdio::inherit())
        }

        pub(super) async fn pass_on(&self, _: &OutputQueue) {
            std::future::pending().await
        }

        pub(super) fn drain(&self, _: &OutputQueue) {}

        pub(super) fn hand_over(self, _: Stdio) -> io::Result<()> {
            Ok(())
        }
    }
}
