# An image with id-node and id-cli. It runs without root and contains no keys.
#
#   docker build --file packaging/Dockerfile --build-arg ID_COMMIT="$(git rev-parse HEAD)" --tag id-node .
#   docker run --name cellar --volume id-node:/var/lib/id-node --network host id-node --name cellar
#
# docs/guides/containers.md has the commands for a private network, and for a bridge network.
# Use no syntax that needs BuildKit, which Debian 12's Docker does not use by default.

FROM docker.io/library/rust:1.100-bookworm AS build
WORKDIR /src
COPY Cargo.toml Cargo.lock ./
COPY crates crates
COPY testing testing
COPY xtask xtask
# The commit for --version and the agent string. The build context has no .git.
ARG ID_COMMIT
RUN CARGO_PROFILE_DIST_LTO=fat \
    cargo build --profile dist --locked --package id-node --package id-cli --bins \
    && install --strip --mode 755 -D --target-directory /out target/dist/id-node target/dist/id-cli \
    && rm -rf target

FROM docker.io/library/debian:bookworm-slim
# Certificates are for relays; everything else is in the programs.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && install --directory --mode 700 --owner 65532 --group 65532 /var/lib/id-node
COPY --from=build /out/id-node /out/id-cli /usr/bin/
COPY LICENSE-APACHE LICENSE-MIT /usr/share/doc/id-node/
# Both programs use this data directory, as any user. Setting this variable or ID_DATA_DIR changes it.
ENV ID_NODE_DATA_DIR=/var/lib/id-node
VOLUME /var/lib/id-node
# Numeric, so that runAsNonRoot can be verified without reading /etc/passwd.
USER 65532:65532
STOPSIGNAL SIGTERM
# Also works with an allow list: id-cli authenticates with a key from the data directory.
HEALTHCHECK --interval=30s --timeout=10s --start-period=10s --retries=3 CMD ["id-cli", "ping", "--timeout", "5"]
ENTRYPOINT ["id-node"]
