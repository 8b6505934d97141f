//! Filters iroh's relay logs where a level per module is too coarse.

use std::fmt;

use tracing::{Event, Level, Subscriber, field::Field, level_filters::LevelFilter};
use tracing_subscriber::{Layer, layer::Context};

/// Logs the proxy's URL and `Proxy-Authorization` header at debug level.
const DIALLER: &str = "iroh_relay::client::tls";
/// Warns of problems that a relay reports, but also of every orderly shutdown.
const ACTOR: &str = "iroh::socket::transports::relay::actor";

/// A layer that drops events with proxy credentials. Below debug level it also drops the relay
/// actor's events, except for the rate limit warning.
#[derive(Debug)]
pub struct RelayLogFilter;

impl<S: Subscriber> Layer<S> for RelayLogFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        match event.metadata().target() {
            DIALLER => *event.metadata().level() < Level::DEBUG || !mentions(event, "proxy"),
            ACTOR => LevelFilter::current() >= Level::DEBUG || mentions(event, "rate-limit"),
            _ => true,
        }
    }
}

fn mentions(event: &Event<'_>, text: &str) -> bool {
    let mut found = false;
    event.record(&mut |_: &Field, value: &dyn fmt::Debug| {
        found |= format!("{value:?}").contains(text);
    });
    found
}
