//! Bounded breadth-first crawling.

mod agreement;
mod concurrency;
mod dialled;
mod dialler;
mod driver;
mod event;
mod eviction_tree;
mod frontier;
mod graph;
mod limits;
mod past;
mod peer;
mod peers;
mod report;
mod request;
mod silent_dials;
mod slow_dial;
mod state;
#[cfg(test)]
mod tests;

pub use agreement::{Agreement, View};
pub use dialled::{DialOutcome, Dialled, FailStage};
pub use driver::{Crawl, Crawler};
pub use event::CrawlEvent;
pub use graph::Graph;
pub use limits::{Depth, Limits};
pub use past::{Answer, Named, Past, Use};
pub use report::{
    Alone, CrawlReport, CrawledPeer, PeerStatus, RejectReason, StopReason, Summary, Told,
};
#[cfg(any(test, feature = "test-util"))]
pub(crate) use state::CrawlState;
