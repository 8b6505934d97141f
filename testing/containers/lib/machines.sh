# shellcheck shell=bash
# A LAN of three machines, each a network namespace. The engine runs on `server`.

declare -A IP=([server]=192.168.77.1 [desk]=192.168.77.2 [stranger]=192.168.77.3)

# on MACHINE COMMAND...: runs the command with that machine's network, host name and home.
on() {
    # shellcheck disable=SC2016 # The inner shell expands these.
    HOME=$WORK/home/$1 nsenter --net="$WORK/netns/$1" unshare --uts \
        sh -c 'hostname "$1" && shift && exec "$@"' sh "$@"
}

ip link add lan up type bridge
for machine in "${!IP[@]}"; do
    mkdir "$WORK/home/$machine"
    touch "$WORK/netns/$machine"
    unshare --net="$WORK/netns/$machine" true
    ip link add "$machine" up master lan type veth peer name eth0 netns "$WORK/netns/$machine"
    # No machine has the router's address.
    on "$machine" ip -batch - <<END
link set lo up
link set eth0 up
address add ${IP[$machine]}/24 dev eth0
route add default via 192.168.77.254
END
done

# start_node MACHINE COMMAND...: runs a node outside any container, and waits until it serves.
start_node() {
    on "$@" >"$WORK/logs/$1" 2>&1 &
    await grep -q '^network:' "$WORK/logs/$1"
}

# Founds a network on `desk`.
found_network() { start_node desk id-node init office --listen-port 4433; }

# invite FLAG...: writes an invitation from `desk` to the file `invitation`, which only root can read.
invite() { (umask 077 && on desk id-cli invite "$@" >invitation 2>"$WORK/logs/invite"); }

# desk_lists NAMES: returns whether these are the live peers on `desk`, sorted and joined by spaces.
desk_lists() {
    local names
    names=$(on desk id-cli peers --json | jq -r '[.peers[].name] | sort | join(" ")')
    echo "desk lists: $names"
    [ "$names" = "$1" ]
}
