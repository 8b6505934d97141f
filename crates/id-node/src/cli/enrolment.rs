//! `init` and `join`: prepare the data directory, so that the node starts in a private network.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow, bail, ensure};
use id_discovery::{Discovery, daemon::enrolment};
use id_node::{
    data_dir::{self, DataDir},
    endpoint::{self, EndpointOptions},
    settings::{Enrolment, Given, Join, Settings},
    text,
};
use id_proto::{
    BootstrapList, PeerRef, Ticket, iroh_base::EndpointAddr, limits::MAX_TICKET_LEN,
    roster::RosterInvitation,
};
use tokio::time::timeout;

const VARIABLE: &str = "ID_NODE_INVITATION";
/// Maximum length of an invitation file. Origin: base32 in UTF-16, with room for line breaks.
const MAX_FILE_LEN: u64 = 4 * MAX_TICKET_LEN as u64;
/// Timeout for closing the endpoint of the join. Origin: a round trip between continents.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A validated subcommand.
#[expect(clippy::large_enum_variant, reason = "a program has one")]
pub(crate) enum Plan {
    Init {
        topic: String,
        settings: Settings,
    },
    Join {
        invitation: RosterInvitation,
        within: Duration,
        settings: Settings,
    },
    /// The invitation contains the secret, and works as a bootstrap ticket.
    SharedSecret,
}

impl Plan {
    /// Validates the subcommand. An invitation with a secret is added to the bootstrap peers.
    pub(crate) fn new(command: &Enrolment, given: &mut Given) -> Result<Self> {
        let join = match command {
            Enrolment::Init { network, .. } => {
                let topic = text::seen(network);
                text::ambiguity(&topic).map_or(Ok(()), |why| Err(anyhow!("TOPIC: {why}")))?;
                return Ok(Self::Init { topic, settings: settings(given)? });
            }
            Enrolment::Join(join) => join,
        };
        let text = invitation_text(join)?;
        let options = given.with_file()?.options;
        match (text.parse::<RosterInvitation>(), text.parse()) {
            (Ok(mut invitation), _) => {
                let named = options.bootstrap.unwrap_or_default().parse::<BootstrapList>();
                let named = named.context("--bootstrap")?.peers;
                invitation.peers.splice(..0, named.iter().flat_map(PeerRef::addrs).cloned());
                let within = Duration::from_secs(join.timeout.into());
                Ok(Self::Join { invitation, within, settings: settings(given)? })
            }
            (_, Ok(PeerRef::Ticket(ticket @ Ticket { invitation: Some(_), .. }))) => {
                ensure!(command.starts(), "--no-start needs an invitation from `id-cli invite`");
                let others = options.bootstrap.map(|it| format!(",{it}")).unwrap_or_default();
                given.args.options.bootstrap = Some(format!("{ticket}{others}"));
                Ok(Self::SharedSecret)
            }
            (_, Ok(_)) => bail!("that is not an invitation: make one with `id-cli invite`"),
            (Err(error), Err(_)) => Err(error.into()),
        }
    }

    /// Prepares the data directory. Returns peers to join through.
    pub(crate) fn perform(self) -> Result<Vec<EndpointAddr>> {
        let open = |settings: &Settings| -> Result<_> {
            Ok(Arc::new(DataDir::open(settings.data_dir.as_deref().unwrap_or(Path::new("")))?))
        };
        match self {
            Self::SharedSecret => Ok(Vec::new()),
            Self::Init { topic, settings } => {
                enrolment::found(&open(&settings)?, &topic, settings.live.name)?;
                Ok(Vec::new())
            }
            Self::Join { invitation, within, settings } => {
                let dir = open(&settings)?;
                if !enrolment::has_joined(&dir, &dir.identity()?.public(), &invitation) {
                    let runtime =
                        tokio::runtime::Runtime::new().context("can't start the runtime")?;
                    let joined = runtime.block_on(join(&dir, &invitation, within, settings));
                    // The node binds the same port next. A system DNS lookup cannot be cancelled.
                    runtime.shutdown_timeout(CLOSE_TIMEOUT);
                    joined?;
                }
                let me = dir.identity()?.public();
                Ok(invitation.peers.into_iter().filter(|peer| peer.id != me).collect())
            }
        }
    }
}

/// Records that the data directory is meant for a private network, before anything can fail.
pub(crate) fn mark_pending(given: &Given) -> Result<()> {
    Ok(Settings::data_dir_of(given).map_or(Ok(()), |dir| data_dir::begin_enrolment(&dir))?)
}

fn settings(given: &Given) -> Result<Settings> {
    let settings = Settings::before_enrolment(given)?;
    ensure!(
        settings.data_dir.is_some(),
        "--ephemeral: a member needs a data directory; a temporary one will do"
    );
    Ok(settings)
}

/// Returns the invitation. A missing or empty one is an error.
fn invitation_text(join: &Join) -> Result<String> {
    let (text, source) = match (&join.invitation, &join.file) {
        (Some(text), _) => (text.clone(), "the invitation".to_owned()),
        (None, Some(file)) => {
            let source = format!("--file {}", file.display());
            let text = text::read(file, MAX_FILE_LEN).context(source.clone())?;
            (text.with_context(|| format!("{source}: too large for an invitation"))?, source)
        }
        (None, None) => {
            let missing = format!("expected an invitation, --file or {VARIABLE}");
            (std::env::var(VARIABLE).ok().context(missing)?, VARIABLE.to_owned())
        }
    };
    ensure!(!text::seen(&text).is_empty(), "{source} is empty: make one with `id-cli invite`");
    Ok(text)
}

async fn join(
    dir: &Arc<DataDir>,
    invitation: &RosterInvitation,
    within: Duration,
    settings: Settings,
) -> Result<()> {
    let options = EndpointOptions {
        secret_key: Some(dir.identity()?),
        bind: settings.bind,
        preferred_port: dir.last_port(),
        relay: settings.relay,
    };
    let endpoint = endpoint::bind(options).await.context("can't bind the endpoint")?;
    let builder = Discovery::invited(endpoint.clone(), invitation.clone().into());
    let builder = builder.data_dir(dir.clone()).join_timeout(within);
    let joined = builder.configure(|config| config.name = settings.live.name).enrol().await;
    // The member that was contacted will dial this port first.
    let saved = endpoint.bound_sockets().first().map(|addr| dir.save_port(addr.port()));
    let _ = timeout(CLOSE_TIMEOUT, endpoint.close()).await;
    joined?;
    Ok(saved.unwrap_or(Ok(()))?)
}
