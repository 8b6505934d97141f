//! Clients and crawls over real endpoints.
//!
//! These tests share one binary, because each binary that links a node takes half a minute to
//! build.

mod dialled;
mod former_secrets;
mod minimal_server;
mod names;
mod real;
mod retry_token;
mod rotation;
mod server;
mod verdicts;
