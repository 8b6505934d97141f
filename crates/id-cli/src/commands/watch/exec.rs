//! `watch --exec`: runs a command for each event of the local node.
//!
//! Peer-supplied text reaches the command only through stdin and variables, never its command line.

use std::{process::Stdio, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use id_discovery::daemon::endpoint::EndpointOptions;
use id_proto::{AskError, FailKind, tag_list};
use id_render::{events::EventLine, sanitize};
use tokio::{
    io::AsyncWriteExt,
    process::Command,
    sync::{OnceCell, mpsc},
    time::timeout,
};

use super::{
    handler_events::{MAX_QUEUED, Notice, follow},
    outputs::Outputs,
    process_group::Group,
};
use crate::{
    cli::WatchArgs,
    context::{CLOSE_TIMEOUT, CommandContext},
    exit::Exit,
    output::short_id,
    relays::Relays,
    stderr,
};

/// Timeout of a command. Origin: a guess; later events wait meanwhile.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs until interrupted.
pub(super) async fn run(command: &str, args: &WatchArgs, ctx: &CommandContext) -> Result<Exit> {
    let mut interrupt = ctx.interrupts.listen()?;
    // A node that is down at the start is an error; later it is assumed to be restarting.
    let local = ctx.local();
    if !local.runs() {
        return Err(local.missing().into());
    }
    // Only a node without a socket needs an endpoint.
    let (endpoint, key) = (Arc::new(OnceCell::new()), local.key());
    let shared = endpoint.clone();
    let watch = local.target().watch_through(Box::new(move |_| {
        let options = EndpointOptions { secret_key: key.clone(), ..EndpointOptions::default() };
        let endpoint = shared.clone();
        Box::pin(async move {
            let bound = endpoint.get_or_try_init(async || Relays::NONE.bind(options).await).await;
            bound.cloned().map_err(|error| AskError::new(FailKind::Internal, error))
        })
    }));
    let outputs = Outputs::new(args.json).context("can't create pipes for the command")?;
    let mut handler = Handler { command, outputs: &outputs, has_warned: false };
    let (sender, mut notices) = mpsc::channel(MAX_QUEUED);
    let handling = async {
        while let Some(notice) = notices.recv().await {
            match notice {
                // Scripts wait for this line before they cause an event.
                Notice::Connected => {
                    stderr::note("ready: waiting for events of this machine's node")
                }
                Notice::Event(event) => handler.handle(&event).await,
                Notice::Disconnected(warning) => stderr::warning(&warning),
            }
        }
    };
    let outcome = tokio::select! {
        error = follow(watch, &local, args.initial, sender) => Err(error.into()),
        () = handling => unreachable!("`follow` holds the sender"),
        never = outputs.relay() => never,
        () = interrupt.asked() => Ok(Exit::Interrupted),
    };
    outputs.close().await;
    if let Some(endpoint) = endpoint.get() {
        let _ = timeout(CLOSE_TIMEOUT, endpoint.close()).await;
    }
    outcome
}

struct Handler<'a> {
    command: &'a str,
    outputs: &'a Outputs,
    /// Whether a failure to print was reported.
    has_warned: bool,
}

impl Handler<'_> {
    async fn handle(&mut self, event: &EventLine) {
        self.outputs.print(event).await;
        let ran = run_command(self.command, event, self.outputs).await;
        self.outputs.drain();
        if let Some(fault) = self.outputs.fault()
            && !std::mem::replace(&mut self.has_warned, true)
        {
            stderr::warning(&format!("can't print events: {fault}; the command still runs"));
        }
        if let Err(error) = ran {
            stderr::warning(&format!("the command for an event failed: {error:#}"));
        }
    }
}

async fn run_command(command: &str, event: &EventLine, outputs: &Outputs) -> Result<()> {
    let mut shell = shell(command);
    outputs.connect(&mut shell).await.context("can't pass the outputs on")?;
    let mut group = Group::start(&mut shell).await.context("can't start a shell")?;
    let mut child =
        shell.envs(variables(event)).stdin(Stdio::piped()).spawn().context("can't start it")?;
    let mut stdin = child.stdin.take().context("it has no stdin")?;
    let handled = async {
        // Not every command reads it.
        let _ = stdin.write_all((event.to_json() + "\n").as_bytes()).await;
        drop(stdin);
        child.wait().await
    };
    let status = timeout(COMMAND_TIMEOUT, handled).await;
    let Ok(status) = status else {
        group.end().await;
        bail!("it took more than {COMMAND_TIMEOUT:?}");
    };
    group.release().await;
    let status = status?;
    ensure!(status.success(), "{status}");
    Ok(())
}

/// Builds the shell invocation of the unmodified command.
fn shell(command: &str) -> Command {
    #[cfg(unix)]
    let mut shell = Command::new("/bin/sh");
    #[cfg(unix)]
    shell.args(["-c", command]);
    #[cfg(windows)]
    let mut shell = Command::new("powershell");
    #[cfg(windows)]
    shell.args(["-NoProfile", "-Command", command]);
    shell
}

/// Returns the command's variables. Values have no control characters, and no name collides with
/// our settings.
fn variables(event: &EventLine) -> [(&'static str, String); 9] {
    let peer = event.peer.clone().unwrap_or_default();
    let tags: Vec<_> = peer.tags.iter().map(|(key, value)| tag_list::item(key, value)).collect();
    let name = peer.name.as_deref().filter(|it| !it.is_empty());
    [
        ("ID_EVENT", event.event),
        ("ID_EVENT_AT", &event.at),
        ("ID_STATE", peer.state),
        ("ID_PEER", name.unwrap_or(short_id(&peer.node_id))),
        ("ID_PEER_ID", &peer.node_id),
        ("ID_PEER_ADDRS", &peer.addrs.join(",")),
        ("ID_PEER_TAGS", &tags.join(",")),
        ("ID_SERVICE", peer.service.as_deref().unwrap_or_default()),
        ("ID_HEALTH", peer.health.unwrap_or_default()),
    ]
    .map(|(name, value)| (name, sanitize::text(value).into_owned()))
}

#[cfg(all(test, unix))]
mod tests {
    use std::io;

    use id_render::events::EventPeer;

    use super::*;

    fn outputs() -> Outputs {
        Outputs::new(false).unwrap()
    }

    #[tokio::test]
    async fn peer_text_is_passed_but_never_executed() {
        let dir = tempfile::tempdir().unwrap();
        let out = dir.path().join("out");
        let name =
            format!("$(touch {0}/evil)`touch {0}/evil`\";touch {0}/evil;\n", dir.path().display());
        let mut event = EventLine::new("lost", std::time::UNIX_EPOCH);
        event.peer = Some(EventPeer {
            node_id: "ab".repeat(32),
            name: Some(name),
            state: "out_of_reach",
            tags: [("note", "a,b=c"), ("role", "db")].map(|(k, v)| (k.into(), v.into())).into(),
            ..EventPeer::default()
        });
        let line = event.to_json();
        let command = format!(
            "(cat; echo \"$ID_EVENT $ID_STATE $ID_PEER_TAGS\"; echo \"$ID_PEER\") >{}",
            out.display()
        );
        run_command(&command, &event, &outputs()).await.unwrap();
        let written = std::fs::read_to_string(out).unwrap();
        let (first, rest) = written.split_once('\n').unwrap();
        assert_eq!(
            (first, rest.lines().next()),
            (line.as_str(), Some(r"lost out_of_reach note=a\,b=c,role=db"))
        );
        assert!(!dir.path().join("evil").exists());
        assert!(run_command("exit 3", &event, &outputs()).await.is_err());
    }

    #[tokio::test]
    async fn cancelled_command_and_its_children_are_terminated() {
        let dir = tempfile::tempdir().unwrap();
        let fifo = dir.path().join("fifo");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let handler = "trap 'echo ended; exit' TERM; sleep 600 & echo started; wait";
        let command = format!("({handler}) >{}; :", fifo.display());
        let running =
            tokio::spawn(
                async move { run_command(&command, &EventLine::default(), &outputs()).await },
            );
        let lines = tokio::task::spawn_blocking(move || {
            let lines = io::BufRead::lines(io::BufReader::new(std::fs::File::open(fifo).unwrap()));
            // The end of the file shows that `sleep` has ended too.
            lines.map(Result::unwrap).inspect(|_| running.abort()).collect::<Vec<_>>()
        });
        assert_eq!(lines.await.unwrap(), ["started", "ended"]);
    }
}
