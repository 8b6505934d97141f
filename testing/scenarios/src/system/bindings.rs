//! The packages for Python and Node.js, alone and in one network with Rust programs.

pub mod js;
pub mod languages;
pub mod python;
