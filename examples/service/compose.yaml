# A node on this machine, by Docker: docker compose up --detach
# Reload its settings: docker compose exec id-node sh -c 'kill -HUP 1'
services:
  id-node:
    image: id-node
    build: { context: ../.., dockerfile: packaging/Dockerfile }
    command: [--topic=office, --topic-secret-file=/run/secrets/topic-secret, "--bind=0.0.0.0:4433"]
    environment:
      ID_NODE_NAME: cellar
      # Without multicast, as in a cloud, name other machines:
      # ID_NODE_BOOTSTRAP: attic.example.org:4433,10.0.0.7:4433
    network_mode: host
    restart: unless-stopped
    secrets: [topic-secret]
    volumes: ["id-node:/var/lib/id-node"]
volumes:
  id-node: {}
secrets:
  # Must be readable by user 65532.
  topic-secret: { file: ./secret }
