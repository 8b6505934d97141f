//! `watch --exec`: runs a command for each event of the local node.
//!
//! Peer-supplied text reaches the command only through stdin and variables, never its command line.

use std::{
    future::poll_fn,
    io::{self, Write},
    net::SocketAddr,
    pin::Pin,
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use hyper::{
    Request,
    body::{Body, Bytes, Incoming},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use id_render::sanitize;
use serde_json::Value;
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    process::Command,
    time::{sleep, timeout},
};

use super::process_group::Group;
use crate::{
    cli::WatchArgs,
    context::CommandContext,
    exit::{CliError, Exit},
    local_node::LocalNode,
    output::{short_id, watch::print_event},
    stderr,
};

/// Interval for reconnecting to a stopped node. Origin: the service restarts after two seconds.
const RETRY_GAP: Duration = Duration::from_secs(1);
/// Maximum event size. Origin: ten times the largest that a node writes.
const MAX_LINE_LEN: usize = 64 * 1024;
/// Timeout of a command. Origin: a guess; later events wait meanwhile.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs until interrupted.
pub(super) async fn run(command: &str, args: &WatchArgs, ctx: &CommandContext) -> Result<Exit> {
    let mut interrupt = ctx.interrupts.listen()?;
    // A node that is down at the start is an error; later it is assumed to be restarting.
    let mut http = node(args)?;
    let mut follower = Follower { command, json: args.json, last: None, has_warned: false };
    let following = async {
        loop {
            if let Some(http) = http
                && let Err(error) = follower.follow(http).await
            {
                stderr::warning(&format!(
                    "can't read the events of this machine's node: {error:#}"
                ));
            }
            sleep(RETRY_GAP).await;
            http = node(args).ok().flatten();
        }
    };
    tokio::select! {
        never = following => never,
        () = interrupt.asked() => Ok(Exit::Interrupted),
    }
}

/// Returns the local node's HTTP address.
fn node(args: &WatchArgs) -> Result<Option<SocketAddr>> {
    let local = LocalNode::find(args.network.data_dir.as_deref())?;
    if !local.runs() {
        return Err(local.missing().into());
    }
    let off =
        || CliError::usage("this machine's node serves no HTTP, which --exec needs for events");
    Ok(Some(local.http().ok_or_else(|| off().with_hint("start it without --http off"))?))
}

struct Follower<'a> {
    command: &'a str,
    json: bool,
    /// The id of the last event that was handled.
    last: Option<String>,
    /// Whether a failure to print was reported.
    has_warned: bool,
}

impl Follower<'_> {
    /// Handles events until the node closes the stream.
    async fn follow(&mut self, http: SocketAddr) -> Result<()> {
        let stream = TcpStream::connect(http).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let _connection = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(connection));
        let after = self.last.as_deref().unwrap_or_default();
        let request =
            Request::get(format!("/events?after={after}")).header("host", http.to_string());
        let response = sender.send_request(request.body(String::new())?).await?;
        ensure!(response.status().is_success(), "HTTP status {}", response.status());
        let mut body = response.into_body();
        let mut rest = Vec::new();
        while let Some(piece) = next(&mut body).await? {
            rest.extend_from_slice(&piece);
            while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = rest.drain(..=end).collect();
                self.handle(&line).await?;
            }
            ensure!(rest.len() <= MAX_LINE_LEN, "event too long");
        }
        Ok(())
    }

    async fn handle(&mut self, line: &[u8]) -> Result<()> {
        let event: Value = serde_json::from_slice(line).context("invalid event")?;
        if event["event"] == "start" {
            // Scripts wait for this line before they cause an event.
            stderr::note("ready: waiting for events of this machine's node");
        } else {
            self.print(line, &event);
            if let Err(error) = run_command(self.command, line, &event).await {
                stderr::warning(&format!("the command for an event failed: {error:#}"));
            }
        }
        self.last = event["id"].as_str().map(str::to_owned);
        Ok(())
    }

    /// Prints an event. A failure is only reported, because the command must still run.
    fn print(&mut self, line: &[u8], event: &Value) {
        let mut out = io::stdout().lock();
        let printed = if self.json { out.write_all(line) } else { print_event(event, &mut out) };
        if let Err(error) = printed
            && !std::mem::replace(&mut self.has_warned, true)
        {
            stderr::warning(&format!("can't print events: {error}; the command still runs"));
        }
    }
}

async fn next(body: &mut Incoming) -> Result<Option<Bytes>> {
    while let Some(frame) = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await {
        if let Ok(data) = frame?.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

async fn run_command(command: &str, line: &[u8], event: &Value) -> Result<()> {
    let mut shell = shell(command);
    #[cfg(unix)]
    shell.stdout(inherit_if_open(io::stdout()).await).stderr(inherit_if_open(io::stderr()).await);
    let mut group = Group::start(&mut shell).context("can't start a shell")?;
    let mut child =
        shell.envs(variables(event)).stdin(Stdio::piped()).spawn().context("can't start it")?;
    let mut stdin = child.stdin.take().context("it has no stdin")?;
    let handled = async {
        // Not every command reads it.
        let _ = stdin.write_all(line).await;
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

/// Returns the command's end of one of our outputs. A closed pipe is replaced by the null device,
/// because SIGPIPE would kill the command at its first write.
#[cfg(unix)]
async fn inherit_if_open(output: impl std::os::fd::AsFd) -> Stdio {
    use tokio::{io::Interest, net::unix::pipe::Sender};

    /// Origin: a guess; only a full pipe, which is open, takes this long.
    const POLL_TIMEOUT: Duration = Duration::from_secs(1);

    let is_closed = async {
        // Regular files can't be polled, and have no reader that could close them.
        // The checked constructor would make the shared descriptor non-blocking.
        let pipe = Sender::from_owned_fd_unchecked(output.as_fd().try_clone_to_owned()?)?;
        let ready = pipe.ready(Interest::WRITABLE).await?;
        io::Result::Ok(ready.is_write_closed())
    };
    match timeout(POLL_TIMEOUT, is_closed).await {
        Ok(Ok(true)) => Stdio::null(),
        _ => Stdio::inherit(),
    }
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
fn variables(event: &Value) -> Vec<(&'static str, String)> {
    let text = |key: &str| sanitize::text(event[key].as_str().unwrap_or_default()).into_owned();
    let joined = |values: Vec<String>| sanitize::text(&values.join(",")).into_owned();
    let addrs = event["addrs"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let tags = event["tags"].as_object().into_iter().flatten();
    let tags = tags.filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)));
    let (name, id) = (text("name"), text("node_id"));
    vec![
        ("ID_EVENT", text("event")),
        ("ID_EVENT_AT", text("at")),
        ("ID_STATE", text("state")),
        ("ID_PEER", if name.is_empty() { short_id(&id).to_owned() } else { name }),
        ("ID_PEER_ID", id),
        ("ID_PEER_ADDRS", joined(addrs.map(str::to_owned).collect())),
        ("ID_PEER_TAGS", joined(tags.collect())),
    ]
}

#[cfg(all(test, unix))]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn peer_text_is_passed_but_never_executed() {
        let dir = tempfile::tempdir().unwrap();
        let out = dir.path().join("out");
        let name =
            format!("$(touch {0}/evil)`touch {0}/evil`\";touch {0}/evil;\n", dir.path().display());
        let event = json!({"event": "lost", "state": "out_of_reach", "name": name, "node_id": "ab".repeat(32), "tags": {"role": "db"}});
        let line = event.to_string();
        let command = format!(
            "(cat; echo; echo \"$ID_EVENT $ID_STATE $ID_PEER_TAGS\"; echo \"$ID_PEER\") >{}",
            out.display()
        );
        run_command(&command, line.as_bytes(), &event).await.unwrap();
        let written = std::fs::read_to_string(out).unwrap();
        let (first, rest) = written.split_once('\n').unwrap();
        assert_eq!(
            (first, rest.lines().next()),
            (line.as_str(), Some("lost out_of_reach role=db"))
        );
        assert!(!dir.path().join("evil").exists());
        assert!(run_command("exit 3", b"{}", &event).await.is_err());
    }

    #[tokio::test]
    async fn cancelled_command_and_its_children_are_terminated() {
        let dir = tempfile::tempdir().unwrap();
        let fifo = dir.path().join("fifo");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let handler = "trap 'echo ended; exit' TERM; sleep 600 & echo started; wait";
        let command = format!("({handler}) >{}; :", fifo.display());
        let running = tokio::spawn(async move { run_command(&command, b"", &json!({})).await });
        let lines = tokio::task::spawn_blocking(move || {
            let lines = io::BufRead::lines(io::BufReader::new(std::fs::File::open(fifo).unwrap()));
            // The end of the file shows that `sleep` has ended too.
            lines.map(Result::unwrap).inspect(|_| running.abort()).collect::<Vec<_>>()
        });
        assert_eq!(lines.await.unwrap(), ["started", "ended"]);
    }
}
