//! Crash safety of `id-node`: kills at random moments, and a power cut.

mod instance;
mod kills;
mod power_cut;

pub use self::{kills::run as kill, power_cut::run as cut_power};
