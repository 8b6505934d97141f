#!/bin/sh
# Prints the peers of this machine's node as lines of /etc/hosts: the machine `cellar` becomes
# `cellar.id`, and `db.lan` becomes `db.lan.id`.
#
#   sudo sh hosts.sh --update /etc/hosts
#
# usage: hosts.sh [--ids] [--update FILE] [ARGUMENTS of id-cli peers]
#   --ids          appends `# NODE_ID` to each line
#   --update FILE  replaces the lines between two marks in FILE instead of printing, and adds the
#                  marks if it has none. All other lines stay.
#
# Names are never rewritten. A peer is skipped, with a warning, if its name is not a valid host
# name, if another peer has the same name in any case, or if no address leads to it, as behind NAT
# or a firewall.
#
# Fails unless this machine's node runs. To list another node's peers, set ID_CLI_LOCAL=false.
#
# Fails in a public network, where any peer can claim any name. Needs jq.
set -eu
export ID_CLI_LOCAL="${ID_CLI_LOCAL:-true}"
ids=false file=
while :; do
    case "${1-}" in
        --ids) ids=true; shift ;;
        --update) file=${2:?--update needs a file}; shift 2 ;;
        *) break ;;
    esac
done

# A failed or partial listing ends the script, because it could hide a duplicate.
peers=$(id-cli peers --json --probe --progress none "$@")

lines=$(printf '%s\n' "$peers" | jq -r --argjson ids "$ids" '
  def is_host_name: test("\\A[A-Za-z0-9_-]{1,63}(\\.[A-Za-z0-9_-]{1,63})*\\z");
  if .network.private == false then "error: names prove nothing in a public network\n" | halt_error(2) else . end
  | .peers | map(select(.verified and .name)) | group_by(.name | ascii_downcase)[] | length as $count | .[]
  | def skip($why): "! skipped \(.node_id[:10]) \(.name | gsub("[^ -~]"; "?") | tojson): \($why)";
    if .name | is_host_name | not then skip("not a valid host name")
    elif $count > 1 then skip("duplicate name")
    elif .direct_ip == null then skip("no tested address; open its UDP port in its firewall, or use id-cli forward, or ssh-config.sh --services")
    else "\(.direct_ip) \(.name).id" + (if $ids then " # \(.node_id)" else "" end)
    end')

printf '%s\n' "$lines" | sed -n 's/^! /warning: /p' >&2
hosts() { printf '%s\n' "$lines" | sed '/^! /d; /^$/d'; }
[ -n "$file" ] || { hosts; exit; }

begin='# BEGIN id peers' end='# END id peers'
# The block goes through a pipe, because Linux limits a variable or an argument to 128 KiB. Its last
# line is the end mark, and the file follows. The dot keeps the file's last empty lines.
refuse() { echo "error: $file is unreadable, or lacks the line '$end'; it is unchanged" >&2; exit 1; }
old=$(cat <"$file" && echo .) || refuse
updated=$({ echo "$begin"; hosts; echo "$end"; printf %s "${old%.}"; } | awk -v begin="$begin" -v end="$end" '
  function print_block(i) { for (i = 1; i <= n; i++) print block[i] }
  block[n] != end { block[++n] = $0; next }
  { line = $0; sub(/\r$/, "", line) }
  line == begin { if (inside) exit; inside = 1; if (!found++) print_block(); next }
  line == end && inside { inside = 0; next }
  !inside { print }
  END { if (inside) exit 1; if (!found) print_block() }') || refuse
# The file is written in place, because a container's /etc/hosts cannot be replaced.
old=$(cat <"$file")
[ "$updated" = "$old" ] || printf '%s\n' "$updated" >"$file" || {
    printf '%s\n' "$old" >"$file" || true
    if [ "$old" = "$(cat <"$file")" ]; then
        echo "error: cannot write $file; it has its old lines" >&2
    else
        printf '%s\n' "error: cannot write $file, or restore it. These were its lines:" "$old" >&2
    fi
    exit 1
}
