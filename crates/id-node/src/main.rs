//! The `id-node` binary. The package `id` builds this file too.

fn main() -> std::process::ExitCode {
    id_node::program::main()
}
