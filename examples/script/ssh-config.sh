#!/bin/sh
# Prints the peers of this machine's node as hosts for ssh: `ssh cellar.id` then reaches the machine `cellar`.
#
#   ssh-config.sh >~/.ssh/id-peers        # with a line `Include id-peers` at the top of ~/.ssh/config
#
# Host keys are stored under the peer's id, so another machine with the same name or address can't pass for it. Needs jq.
set -eu
id-cli peers --json --progress none "$@" | jq -r '
  .peers[] | select(.verified and (.name // "" | test("^[A-Za-z0-9-]+$")))
  | . as $peer | [.addrs[] | select(contains("://") | not)][0] // empty
  | sub(":[0-9]+$"; "") | ltrimstr("[") | rtrimstr("]")
  | "Host \($peer.name).id\n  HostName \(.)\n  HostKeyAlias \($peer.node_id[:32]).id"'
