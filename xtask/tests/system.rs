//! The system tests, as a test program.

fn main() -> std::process::ExitCode {
    xtask::system_tests::main()
}
