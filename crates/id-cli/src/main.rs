//! The `id-cli` binary. The package `id` builds this file too.

fn main() -> std::process::ExitCode {
    id_cli::main()
}
