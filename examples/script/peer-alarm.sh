#!/usr/bin/env bash
# Runs a command whenever a given peer leaves, is lost or is revoked.
#
# usage: peer-alarm.sh NODE_ID COMMAND…
#   COMMAND gets two more arguments: the time, and the peer's name with the reason. The name is
#   untrusted: it has no control characters, but may contain anything else.
#   EVERY=SECS sets the polling interval; default 30.
#
# e.g. peer-alarm.sh b668c0cf… notify-send 'peer gone'
#
# The peer is named by its id, because names are not unique. Needs only bash and id-cli; with jq, see
# docs/guides/scripts.md.
set -euo pipefail

if [ $# -lt 2 ]; then
    sed -n 's/^# usage: /usage: /p' "$0" >&2
    exit 2
fi
peer=${1:0:10}
shift

# One line per change: the time, a sign, the first ten digits of the id, and the rest.
exec 3< <(exec id-cli watch --local --every "${EVERY-30}")
watch=$!
trap 'kill "$watch" 2>/dev/null || true' EXIT
trap 'exit 130' INT TERM

while read -r when sign id rest <&3; do
    if [ "$sign$id" = "-$peer" ]; then
        "$@" "$when" "$rest" || echo "$1 failed" >&2
    fi
done
# `watch` exits only if no node responds, and has printed the reason.
wait "$watch"
