//! Empty: only the manifest matters. If one feature of a low-level crate differs between two
//! builds, cargo compiles iroh and everything above it twice.
