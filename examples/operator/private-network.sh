#!/usr/bin/env bash
# Starts a private network of three nodes on loopback. Each node's directory stands for one machine.
#
# usage: private-network.sh [--check] [DIR]
#   DIR      directory for the files; kept and reused. Default: a temporary one.
#   --check  list the nodes and exit, instead of running until Ctrl-C.
set -euo pipefail

check=
if [ "${1-}" = --check ]; then check=1; shift; fi
dir=${1-$(mktemp -d)}
if [ -z "${1-}" ]; then trash=$dir; fi
mkdir -p "$dir"
cd "$dir"

nodes=()
stop() {
    # On SIGTERM a node leaves gracefully.
    for node in "${nodes[@]}"; do kill "$node" 2>/dev/null || true; done
    wait
    if [ -n "${trash-}" ]; then rm -rf "$trash"; fi
}
trap stop EXIT

# The shared secret grants membership, so only its owner may read it.
umask 077
[ -s secret ] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >secret

# Writes a node's configuration. The keys are the flags of `id-node --help`.
configure() { # NAME [TICKET]
    mkdir -p "$1"
    cp secret "$1/secret"
    cat >"$1/id-node.toml" <<TOML
name = "$1"
topic = "office"
topic-secret-file = "$PWD/$1/secret"
data-dir = "$PWD/$1/data"
bootstrap = [${2:+"\"$2\""}]
# On three machines: "0.0.0.0:4433", and that port open for UDP.
bind = "127.0.0.1:0"
TOML
}

start() { # NAME
    id-node --config "$1/id-node.toml" >"$1/started" 2>"$1/log" &
    nodes+=($!)
}

# Points id-cli at the network and at the first node.
export ID_CLI_LOCAL=true ID_CLI_TOPIC=office ID_CLI_TOPIC_SECRET_FILE=$PWD/secret ID_CLI_DATA_DIR=$PWD/cellar/data

# Retries a command for up to 20 seconds.
soon() {
    for _ in $(seq 100); do
        if "$@" 2>last-error; then return; fi
        sleep 0.2
    done
    cat last-error >&2
    return 1
}

configure cellar
start cellar
# The ticket has the first node's address, but not the secret.
ticket=$(soon id-cli ticket)
for name in attic shed; do
    configure "$name" "$ticket"
    start "$name"
done

# Exit code 0: three nodes are listed, and the network is not split.
soon id-cli peers --depth -1 --check --min-peers 3 --format tsv >/dev/null
id-cli peers
if [ -n "$check" ]; then exit; fi
echo "three nodes run; Ctrl-C ends them" >&2
wait
