//! Real nodes in one process, over real connections on loopback.

mod asking;
mod believing;
#[cfg(feature = "blobs")]
mod blobs;
mod denying;
mod flooding;
mod handing;
mod http;
mod lab;
mod meeting;
mod member;
mod naming;
mod programs;
mod resuming;
mod rotating;
mod routerless;
mod seeds;
mod several;
mod sharing;
mod stalling;
mod telling;
