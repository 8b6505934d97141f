# A member of a private network, by Docker: docker compose up --detach
# First, on an operator: mkdir -p secrets && id-cli invite --name attic > secrets/invitation
# Reload its settings: docker compose exec id-node sh -c 'kill -HUP 1'
services:
  id-node:
    image: id-node
    build: { context: ../.., dockerfile: packaging/Dockerfile }
    # On the network's first machine: [init, office, --name=cellar, --listen-port=4433]
    command: [join, --file=/run/secrets/invitation, --listen-port=4433]
    network_mode: host
    restart: unless-stopped
    # User 65532 must be able to read the invitation. You can delete it after the first start, because
    # its directory is mounted: Docker would not start a container whose mounted file is missing.
    volumes: ["id-node:/var/lib/id-node", "./secrets:/run/secrets:ro"]
volumes:
  id-node: {}
