#!/bin/sh
# Prints the peers of this machine's node as lines of /etc/hosts: the machine `cellar` becomes
# `cellar.id`, and `db.lan` becomes `db.lan.id`.
#
#   { grep -v '\.id$' /etc/hosts; hosts.sh; } >/tmp/hosts && sudo cp /tmp/hosts /etc/hosts
#
# usage: hosts.sh [--ids] [ARGUMENTS of id-cli peers]     --ids appends `# NODE_ID` to each line
#
# Names are never rewritten. A peer is skipped, with a warning, if its name is not a valid host
# name, if another peer has the same name in any case, or if no address leads to it, as behind NAT.
#
# Fails unless this machine's node runs. To list another node's peers, set ID_CLI_LOCAL=false.
#
# For private networks: on the public one, any peer can claim any name. Needs jq.
set -eu
export ID_CLI_LOCAL="${ID_CLI_LOCAL:-true}"
ids=false
[ "${1-}" != --ids ] || { ids=true; shift; }

# A failed or partial listing ends the script, because it could hide a duplicate.
peers=$(id-cli peers --json --probe --progress none "$@")

lines=$(printf '%s\n' "$peers" | jq -r --argjson ids "$ids" '
  def is_host_name: test("\\A[A-Za-z0-9_-]{1,63}(\\.[A-Za-z0-9_-]{1,63})*\\z");
  .peers | map(select(.verified and .name)) | group_by(.name | ascii_downcase)[] | length as $count | .[]
  | def skip($why): "! skipped \(.node_id[:10]) \(.name | gsub("[^ -~]"; "?") | tojson): \($why)";
    if .name | is_host_name | not then skip("not a valid host name")
    elif $count > 1 then skip("duplicate name")
    elif .direct_ip == null then skip("no address of its own; use id-cli forward, or ssh-config.sh --services")
    else "\(.direct_ip) \(.name).id" + (if $ids then " # \(.node_id)" else "" end)
    end')

printf '%s\n' "$lines" | sed -n 's/^! /warning: /p' >&2
printf '%s\n' "$lines" | sed '/^! /d; /^$/d'
