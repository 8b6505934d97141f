//! The options of `Discovery.start`, as the settings of id-ffi.

use id_ffi::discovery as ffi;
use napi::Either;
use napi_derive::napi;

/// The options of a node, with durations in milliseconds. See [`ffi::Settings`] for the fields.
#[napi(object, object_to_js = false)]
#[allow(missing_docs, reason = "documented in id-ffi")]
pub struct Settings {
    pub network: Option<String>,
    pub secret: Option<String>,
    pub invitation: Option<String>,
    pub name: Option<String>,
    pub tags: Option<Vec<(String, String)>>,
    pub protocols: Option<Vec<String>>,
    pub members_only: Option<bool>,
    pub peers: Option<Vec<String>>,
    pub dns: Option<Vec<String>>,
    pub mdns: Option<bool>,
    pub dht: Option<bool>,
    pub relay: Option<Either<bool, Vec<String>>>,
    pub relay_token: Option<String>,
    pub bind: Option<String>,
    pub advertise: Option<Vec<String>>,
    pub data_dir: Option<String>,
    pub observer: Option<bool>,
    pub allow: Option<Vec<String>>,
    pub deny: Option<Vec<String>>,
    pub operators: Option<Vec<String>>,
    pub remember_gone: Option<f64>,
    pub failure_timeout: Option<f64>,
    pub join_timeout: Option<f64>,
}

impl From<Settings> for ffi::Settings {
    fn from(settings: Settings) -> Self {
        let relay = match settings.relay {
            Some(Either::A(true)) => Some("default".to_owned()),
            Some(Either::B(urls)) if !urls.is_empty() => Some(urls.join(",")),
            Some(_) => Some("disabled".to_owned()),
            None => None,
        };
        let secs = |millis: Option<f64>| millis.map(|millis| millis / 1000.0);
        Self {
            network: settings.network,
            secret: settings.secret,
            invitation: settings.invitation,
            name: settings.name,
            tags: settings.tags.into_iter().flatten().collect(),
            protocols: settings.protocols.unwrap_or_default(),
            // Also in an open network, where that applies the access lists to connections.
            members_only: settings.members_only.or(Some(true)),
            peers: settings.peers.unwrap_or_default(),
            dns: settings.dns.unwrap_or_default(),
            mdns: settings.mdns,
            dht: settings.dht,
            relay,
            relay_token: settings.relay_token,
            bind: settings.bind,
            advertise: settings.advertise.unwrap_or_default(),
            data_dir: settings.data_dir,
            observer: settings.observer.unwrap_or_default(),
            allow: settings.allow,
            deny: settings.deny.unwrap_or_default(),
            operators: settings.operators.unwrap_or_default(),
            remember_gone: secs(settings.remember_gone),
            failure_timeout: secs(settings.failure_timeout),
            join_timeout: secs(settings.join_timeout),
            // `startOptions` has refused an undefined secret.
            requires_secret: false,
        }
    }
}
