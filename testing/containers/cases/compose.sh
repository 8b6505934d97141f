# shellcheck shell=bash
# examples/service/compose.yaml, with the commands in its comments.

load_image
serve_api
found_network
mkdir member founder
compose=$ROOT/examples/service/compose.yaml

step "the service joins with an invitation that only its user can read"
cd member || exit
cp "$compose" .
invite --name attic
exits 0 documented 'sudo install' "$compose"
equals "owner and mode" "$(stat --format '%u %a' secrets/invitation)" "65532 400"
exits 0 documented 'docker compose up' "$compose"
await_node member-id-node-1
await desk_lists "attic desk"
identity=$(node_id member-id-node-1)

step "it reloads its settings"
docker exec member-id-node-1 sh -c 'printf "[tag]\nrole = \"reloaded\"\n" >>/var/lib/id-node/saved.toml'
exits 0 documented 'docker compose exec' "$compose"
await prints reloaded on desk id-cli peers --json

step "a new container keeps the identity without the invitation"
exits 0 docker compose down
await desk_lists desk
rm secrets/invitation
exits 0 documented 'docker compose up' "$compose"
await_node member-id-node-1
equals identity "$(node_id member-id-node-1)" "$identity"
exits 0 docker compose down

step "the command for the first machine founds a network that another machine joins"
cd ../founder || exit
init=$(sed -n 's/.*first machine: //p' "$compose")
sed "s/command: .*/command: $init/" "$compose" >compose.yaml
exits 0 documented 'docker compose up' "$compose"
await_node founder-id-node-1
docker exec founder-id-node-1 id-cli invite --name garage >invitation 2>"$WORK/logs/invite"
exits 0 on stranger id-node join --file invitation --no-start
says "joined office as garage"
