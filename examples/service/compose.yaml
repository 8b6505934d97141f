# A member of a private network. Copy an invitation from an operator to this directory, and run:
#
#   sudo install -D -o 65532 -m 400 invitation secrets/invitation && rm invitation
#   docker compose up --detach
#   docker compose exec id-node sh -c 'kill -HUP 1'    # reload settings
services:
  id-node:
    image: id-node
    build: { context: ../.., dockerfile: packaging/Dockerfile }
    # On the network's first machine: [init, office, --name=cellar, --listen-port=4433]
    command: [join, --file=/run/secrets/invitation, --listen-port=4433]
    network_mode: host
    restart: unless-stopped
    # You can delete the invitation after the first start, because its directory is mounted: Docker
    # would not start a container whose mounted file is missing.
    volumes: ["id-node:/var/lib/id-node", "./secrets:/run/secrets:ro"]
volumes:
  id-node: {}
