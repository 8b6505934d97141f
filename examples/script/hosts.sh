#!/bin/sh
# Prints the peers of this machine's node as lines of /etc/hosts: the machine `cellar` becomes `cellar.id`.
#
#   { grep -v '\.id$' /etc/hosts; hosts.sh; } >/tmp/hosts && sudo cp /tmp/hosts /etc/hosts
#
# For private networks: on the public one, any peer can claim any name. Needs jq.
set -eu
id-cli peers --json --progress none "$@" | jq -r '
  .peers[] | select(.verified and (.name // "" | test("^[A-Za-z0-9-]+$")))
  | .name as $name | [.addrs[] | select(contains("://") | not)][0] // empty
  | sub(":[0-9]+$"; "") | ltrimstr("[") | rtrimstr("]") | . + " " + $name + ".id"'
