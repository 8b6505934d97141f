# shellcheck shell=bash
# The pod's directory on its machine, which must not be that of the systemd unit.

load_image
found_network
unit_dir=/var/lib/$(sed -n 's/^StateDirectory=//p' "$ROOT/packaging/systemd/id-node.service")
move() { exits 0 documented 'test "' "$ROOT/CHANGELOG.md"; }

step "a node runs in the unit's directory, laid out as for a dynamic user"
unit_user=61234
install --directory --owner $unit_user --group $unit_user --mode 700 /var/lib/private/id-node
ln --symbolic private/id-node "$unit_dir"
as_unit=(setpriv --reuid "$unit_user" --regid "$unit_user" --clear-groups env HOME=/nonexistent)
invite --name unit
chown $unit_user invitation
start_node server "${as_unit[@]}" id-node join --file invitation --data-dir "$unit_dir"
unit_id=$(sed -n 's/^node id: //p' logs/server)

step "the changelog's move and the pod leave that directory alone"
invite_pods
move
play
equals "owner of $unit_dir" "$(stat --dereference --format %u "$unit_dir")" $unit_user
pod_id=$(node_id "$POD")
[[ -n $pod_id && -n $unit_id && $pod_id != "$unit_id" ]] || fail "the pod is '$pod_id', and the unit '$unit_id'"
exits 0 on server "${as_unit[@]}" id-node config set tag.role=db --data-dir "$unit_dir"
await prints '^unit ' docker exec "$POD" id-cli peers
exits 0 podman kube down pod.yaml
kill "$(jq .pid "$unit_dir/node.json")"
await desk_lists desk
rm -r /var/lib/id-node* /var/lib/private

step "a pod that has used the unit's path keeps its identity through the changelog's move"
play "s|hostPath: { path: [^,]*,|hostPath: { path: $unit_dir,|"
[ -f "$unit_dir/identity" ] || fail "the pod does not use $unit_dir"
identity=$(node_id "$POD")
move
equals "identity of the running pod" "$(node_id "$POD")" "$identity"
play
equals "identity of the new pod" "$(node_id "$POD")" "$identity"
await prints '^desk ' docker exec "$POD" id-cli peers
[ ! -e "$unit_dir" ] || fail "the new pod has created $unit_dir"
