#!/bin/sh
# Prints the peers of this machine's node as hosts for ssh: `ssh cellar.id` then reaches the machine `cellar`.
#
#   ssh-config.sh >~/.ssh/id-peers        # with a line `Include id-peers` at the top of ~/.ssh/config
#   ssh-config.sh --services >…           # the members that offer the service `ssh`, also behind NAT
#
# Host keys are stored under the peer's id, so another machine with the same name or address can't pass for it.
# Needs jq, and hosts.sh in the same directory, which selects the names and addresses.
set -eu
if [ "${1:-}" = --services ]; then
    shift
    services=$(id-cli services --local --json "$@")
    printf '%s\n' "$services" | jq -r '
        [.services[] | select(.service == "ssh" and (.member // "" | test("\\A[A-Za-z0-9][A-Za-z0-9.-]*\\z")))]
        | group_by(.member | ascii_downcase)[] | select(length == 1)[0]
        | "Host \(.member | ascii_downcase).id\n  ProxyCommand id-cli connect \(.node_id) ssh\n  HostKeyAlias \(.node_id[:32]).id"'
    exit
fi
hosts=$(sh "$(dirname "$0")/hosts.sh" --ids "$@")
printf '%s\n' "$hosts" | while read -r ip name _ id; do
    [ -z "$ip" ] || printf 'Host %s\n  HostName %s\n  HostKeyAlias %.32s.id\n' "$name" "$ip" "$id"
done
