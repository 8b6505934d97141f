//! The internals that `id-node` and `id-cli` use. They may change in any release.

pub use id_client::internals::PerProcess;
pub use id_core::{
    Bucket, Entitlements, Rate, at_relays,
    membership::{self, stated},
    roster::{
        Expiring, Former, Invite, InviteState, Member, Removal, Roster, RosterRefusal, name_key,
    },
    trust::RekeyPlan,
};

#[cfg(feature = "daemon")]
pub use crate::rpc::local::LocalService;
#[cfg(feature = "daemon")]
pub use crate::{
    api::{beacon, endpoint, line, observer::Observer, probe},
    bootstrap::checkup,
};
pub use crate::{
    bootstrap::dns::oneshot::{check_names, resolve_seed},
    net::{
        access::Access,
        advertise::MAX_ADVERTISED,
        arrivals::{Arrivals, Nonce},
        closer::Closer,
        hosts::{HostConfig, MAX_SEEDS},
        http::{fetch, fetch_head},
        hubs::{HUB_ADVICE_CHANNEL, HUBS_CHANNEL, RelayCounts},
        plain_quic::responds_at,
        resolver::lookup_host,
        supervisor::Supervisor,
    },
    rpc::{Responder, n_tasks, operator::ReloadEnd},
    runtime::{
        acceptor::{Acceptor, Protocol},
        actor::PROBE_TIMEOUT,
        config::{MAX_DNS_NAMES, check_name, parse_dns_names},
        gate::Gate,
        node::{Reader, enrolment},
    },
    store::{
        data_dir::{self, rekey::rekey_plan},
        id_list::{ListError, MAX_LIST_LEN, MAX_LISTED, parse_ids, parse_list, read_list},
        secret_file::{is_weak_secret, read_secret},
        text,
    },
};

/// The package version and, if known, the source commit: `0.1.1+05d117e`.
pub const VERSION: &str = id_core::VERSION;
