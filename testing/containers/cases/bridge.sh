# shellcheck shell=bash
# A network's first machine on a bridge network.

load_image
ADDRESS=${IP[server]}

step "without --advertise, invite shows the inner address, and warns"
exits 0 docker run --detach --name inner --publish 4433:4433/udp id-node init office --listen-port 4433
await_node inner
inner=$(docker inspect --format '{{.NetworkSettings.IPAddress}}' inner)
exits 0 docker exec inner id-cli invite
says "addresses: $inner:4433" "no other machine can join" --advertise

step "with --via, it does not warn, and a machine joins"
exits 0 docker exec inner id-cli invite --via "$ADDRESS:4433"
says "addresses: $ADDRESS:4433"
omits warning
grep ^idticket output >invitation
exits 0 on stranger id-node join --file invitation --no-start
exits 0 docker rm --force inner

step "neither does it warn on loopback, as in the tutorial"
exits 0 docker run --detach --name inner id-node init office --bind 127.0.0.1:4433
await_node inner
exits 0 docker exec inner id-cli invite
says "addresses: 127.0.0.1:4433"
omits warning
exits 0 docker rm --force inner

step "nor with an address of the LAN, on the host's network or outside a container"
exits 0 docker run --detach --name outer --network host id-node init office --listen-port 4433
await_node outer
exits 0 docker exec outer id-cli invite
says "$ADDRESS:4433"
omits warning
exits 0 docker rm --force outer
start_node stranger id-node init other --data-dir other
exits 0 on stranger id-cli invite --data-dir other
says "addresses: ${IP[stranger]}:"
omits warning

step "with the guide's command, a machine joins, and uses the hub"
exits 0 documented 'docker run --detach --name cellar'
await_node cellar
exits 0 documented '(umask 077; docker exec cellar'
says "$ADDRESS:4433"
omits warning
start_node desk id-node join --file invitation
await desk_lists "attic cellar"
await prints "hubs: cellar is up at $ADDRESS:4433" on desk id-cli status

step "id-cli with the volume, but outside the container's network, suggests docker exec"
for command in peers status members; do
    exits 5 docker run --rm --volume id-node:/var/lib/id-node --entrypoint id-cli id-node "$command"
    says "docker exec"
    omits firewall
done
