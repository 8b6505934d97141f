# A member of a private network, by Docker: docker compose up --detach
# First, on an operator: id-cli invite --name attic > invitation
# Reload its settings: docker compose exec id-node sh -c 'kill -HUP 1'
services:
  id-node:
    image: id-node
    build: { context: ../.., dockerfile: packaging/Dockerfile }
    # On the network's first machine: [init, office, --name=cellar, --listen-port=4433]
    command: [join, --file=/run/secrets/invitation, --listen-port=4433]
    network_mode: host
    restart: unless-stopped
    secrets: [invitation]
    volumes: ["id-node:/var/lib/id-node"]
volumes:
  id-node: {}
secrets:
  # Must be readable by user 65532. Only the first start uses it.
  invitation: { file: ./invitation }
