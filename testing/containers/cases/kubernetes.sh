# shellcheck shell=bash
# examples/service/kubernetes.yaml, by `podman kube play`.

load_image
found_network

step "the pod joins"
invite_pods
play
await prints '^desk ' docker exec "$POD" id-cli peers
identity=$(node_id "$POD")

# Podman would probe with a curl in the container, so this does it as a kubelet would: from the
# machine, and at the pod's address unless the probe names a host.
step "its probes succeed"
mapfile -t probes < <(grep -o 'httpGet: .*' "$MANIFEST" | tr -d '",')
equals probes ${#probes[@]} 3
field() { sed -n "s/.* $1: \([^ ]*\).*/\1/p" <<<"$2"; }
for probe in "${probes[@]}"; do
    host=$(field host "$probe")
    port=$(field port "$probe")
    await on server curl --fail --silent --max-time 5 "http://${host:-${IP[server]}}:$port$(field path "$probe")"
done

step "its machine can read the members, but a stranger on the LAN is refused"
exits 0 on server curl --fail --silent --max-time 5 "http://127.0.0.1:$port/peers.json"
says '"desk"'
exits 7 on stranger curl --verbose --max-time 5 "http://${IP[server]}:$port/peers.json"
says "Connection refused"

step "a new pod keeps the identity"
exits 0 podman kube down pod.yaml
await desk_lists desk
play
equals identity "$(node_id "$POD")" "$identity"
