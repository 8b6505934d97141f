# shellcheck shell=bash
# The guide's commands for a member on the host's network.

load_image
found_network

step "the container joins with an invitation that only its user can read"
invite --name attic
exits 0 documented 'sudo install'
equals "owner and mode" "$(stat --format '%u %a' /etc/id/invitation)" "65532 400"
exits 0 documented 'docker run --detach --name attic'
await_node attic
await desk_lists "attic desk"
await prints '^desk ' documented 'docker exec attic id-cli peers'
identity=$(node_id attic)

step "it reloads its settings"
docker exec attic sh -c 'printf "[tag]\nrole = \"reloaded\"\n" >>/var/lib/id-node/saved.toml'
exits 0 documented 'docker exec attic sh'
await prints reloaded on desk id-cli peers --json

step "it is healthy, unless it hangs"
exits 0 podman healthcheck run attic
exits 0 docker kill --signal STOP attic
exits 1 podman healthcheck run attic
exits 0 docker kill --signal CONT attic
await podman healthcheck run attic

step "it stops cleanly"
exits 0 documented 'docker stop'
equals "exit code" "$(docker inspect --format '{{.State.ExitCode}}' attic)" 0
await desk_lists desk

step "it keeps its identity without the invitation: after a stop, a crash, and in a new container"
rm /etc/id/invitation
exits 0 docker start attic
await_node attic
equals "identity after a stop" "$(node_id attic)" "$identity"
exits 0 docker kill attic
exits 0 docker start attic
await_node attic
equals "identity after a crash" "$(node_id attic)" "$identity"
exits 0 docker rm --force attic
exits 0 documented 'docker run --detach --name attic'
await_node attic
equals "identity in a new container" "$(node_id attic)" "$identity"
await desk_lists "attic desk"
