//! Sets the linker arguments of a Node.js addon.

fn main() {
    // With MinGW the crate is empty, and `setup` would look for libnode.dll.
    if !std::env::var("TARGET").is_ok_and(|target| target.contains("windows-gnu")) {
        napi_build::setup();
    }
}
