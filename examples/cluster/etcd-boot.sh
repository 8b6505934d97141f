#!/bin/sh
# Runs this machine's member of an etcd cluster of three. Forms the cluster, replaces a member that
# is gone, or restarts with existing data. See docs/guides/cluster.md.
#
# usage: etcd-boot.sh DATA_DIR
#   GRACE=SECS is the time that a missing member gets to return; default 300.
#
# This machine's node must have the tag etcd.ip, with a fixed IPv4 address of the machine. etcd
# listens there WITHOUT authentication or encryption. Run the script again whenever it exits.
#
# Needs etcd, etcdctl and jq.
set -eu
data=${1:?usage: etcd-boot.sh DATA_DIR}

fail() { echo "error: $1" >&2; exit 1; }
await() { id-cli peers --local --depth 0 --wait --json "$@"; }
run_etcd() {
    exec etcd --data-dir "$data" --name "$name" \
        --listen-peer-urls "http://$ip:2380" --initial-advertise-peer-urls "http://$ip:2380" \
        --listen-client-urls "http://$ip:2379,http://127.0.0.1:2379" \
        --advertise-client-urls "http://$ip:2379" "$@"
}

# A member with data needs only its own address.
if [ -d "$data/member/wal" ]; then n_needed=1; else n_needed=3; fi
echo "waiting for machines with the tag etcd.ip: $n_needed"
list=$(await --tag etcd.ip --min-peers "$n_needed" --timeout 600)
# Tags come from peers, so only well-formed addresses are used. Names are not used at all.
list=$(printf %s "$list" | jq '
    if .network.private then . else "error: the network is public\n" | halt_error(1) end
    | .self as $self
    | .peers
    | map({id: .node_id, is_self: (.node_id == $self), ip: .tags["etcd.ip"], cluster: .tags["etcd.cluster"]})
    | map(select(.ip | test("\\A[0-9]{1,3}(\\.[0-9]{1,3}){3}\\z"))) | sort_by(.id)')
query() { printf %s "$list" | jq -r "$1"; }
name=$(query '.[] | select(.is_self) | .id')
ip=$(query '.[] | select(.is_self) | .ip')
[ -n "$ip" ] || fail "this machine's tag etcd.ip is not an IPv4 address"
[ "$n_needed" = 3 ] || run_etcd

endpoints=$(query 'map(select(.cluster and (.is_self | not)) | "\(.ip):2379") | join(",")')
ctl() { etcdctl --endpoints "$endpoints" "$@"; }

# Each member announces its cluster in a tag. The founders compute the same token, and later machines
# another one, so these never form a second cluster beside a member of the first.
founders=$(query 'map("\(.id)=http://\(.ip):2380") | join(",")')
token=$(echo "$founders" | sha256sum | cut -c -16)
if [ "$(query "all(.cluster | . == null or . == \"$token\")")" = true ]; then
    [ "$(query length)" = 3 ] || fail "exactly three machines must form the cluster"
    # A founder that has lost its data joins like a new machine.
    if [ -z "$(query '.[] | select(.is_self) | .cluster // empty')" ] || ! ctl member list >/dev/null 2>&1; then
        echo "forming the cluster"
        id-node config set "tag.etcd.cluster=$token"
        run_etcd --initial-cluster-state new --initial-cluster "$founders" --initial-cluster-token "$token"
    fi
fi

# One line for each member: etcd's id, `started` or `unstarted`, and the address.
members=$(ctl member list) || fail "the cluster does not respond"
members=$(echo "$members" | sed -E 's|^([0-9a-f]+), ([a-z]+), .*, http://([0-9.]+):2380, .*|\1 \2 \3|')

# Removes the member on the line $1. If two machines try that, one fails, and so does not add itself.
# etcd refuses a removal that would cost its quorum.
remove() {
    if etcdctl --endpoints "${1##* }:2379" --command-timeout 2s endpoint health >/dev/null 2>&1; then
        fail "etcd still runs on ${1##* }"
    fi
    ctl member remove "${1%% *}"
    members=$(echo "$members" | grep -vxF "$1")
}

# This machine's address is listed as `started` if it has lost its data or inherited the address,
# and as `unstarted` if an earlier run has added it.
own=$(echo "$members" | awk -v ip="$ip" '$3 == ip')
if [ "${own#* }" = "started $ip" ]; then
    remove "$own"
elif [ -z "$own" ] && [ "$(echo "$members" | wc -l)" -ge 3 ]; then
    gone=$(echo "$members" | awk -v up=" $(query 'map(.ip) | join(" ")') " '!index(up, " " $3 " ") { print; exit }')
    [ -n "$gone" ] || fail "the cluster is complete"
    echo "waiting for ${gone##* } to return"
    status=0
    await --tag "etcd.ip=${gone##* }" --timeout "${GRACE:-300}" --min-peers 1 >/dev/null 2>&1 || status=$?
    [ "$status" != 0 ] || fail "${gone##* } is back"
    [ "$status" = 3 ] || fail "id-cli peers has exited with $status"
    remove "$gone"
fi
[ "${own#* }" = "unstarted $ip" ] || ctl member add "$name" --peer-urls "http://$ip:2380" >/dev/null

echo "joining the cluster"
id-node config set tag.etcd.cluster=joined
others=$(echo "$members" | awk -v ip="$ip" '$3 != ip { printf "%s=http://%s:2380,", $1, $3 }')
run_etcd --initial-cluster-state existing --initial-cluster "$others$name=http://$ip:2380"
