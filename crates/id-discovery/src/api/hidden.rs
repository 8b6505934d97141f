//! Public modules that only re-export, and are hidden from the documentation.

/// Access lists and their text formats.
pub mod access {
    pub use crate::{core::access::AccessList, net::access::Access, store::id_list::*};
}

/// The configuration of a node, and parsers for its values.
pub mod config {
    pub use crate::{
        bootstrap::DhtBootstrap,
        core::{Role, at_relays},
        net::announce::AnnounceAddrs,
        runtime::config::*,
        store::secret_file::{is_weak_secret, read_secret},
    };
}

/// The internals that `id-node` uses. They may change in any release.
pub mod daemon {
    pub use crate::{
        bootstrap::dns::oneshot::{check_names, resolve_seed},
        core::{
            Entitlements,
            membership::stated,
            rate_limit::{Bucket, Rate},
            roster::{
                Expiring, Former, Invite, InviteState, Member, Removal, Roster, RosterRefusal,
                name_key,
            },
            trust::RekeyPlan,
        },
        net::{
            advertise::MAX_ADVERTISED,
            closer::Closer,
            hosts::{HostConfig, MAX_SEEDS},
            http::{fetch, fetch_head},
            hubs::{HUB_ADVICE_CHANNEL, HUBS_CHANNEL, RelayCounts},
            plain_quic::responds_at,
            resolver::lookup_host,
            supervisor::Supervisor,
        },
        rpc::{Responder, n_tasks},
        runtime::{
            acceptor::{Acceptor, Protocol},
            actor::PROBE_TIMEOUT,
            gate::Gate,
            rotation::{NetworkChanges, Reader, SecretSettings, enrolment},
        },
        store::data_dir::rekey::rekey_plan,
    };

    /// The package version and, if known, the source commit: `0.1.1+05d117e`.
    pub const VERSION: &str = env!("ID_VERSION");
}
