# shellcheck shell=bash
# Builds the image with the guide's command, on stand-ins for its two base images.

dockerfile=$ROOT/packaging/Dockerfile
mapfile -t bases < <(awk '$1 == "FROM" { print $2 }' "$dockerfile")
equals "base images" ${#bases[@]} 2

step "a minimal Debian stands in for ${bases[1]}"
exits 0 podman import "$ENGINE/base.tar" "${bases[1]}"

step "the same with a cargo that copies the programs stands in for ${bases[0]}"
mkdir -p toolchain/bin
cp "$PROGRAMS"/id-{node,cli} toolchain/bin
cat >toolchain/bin/cargo <<'END'
#!/bin/sh -e
test -f Cargo.lock
install -D --target-directory target/dist /usr/local/bin/id-node /usr/local/bin/id-cli
END
echo '#!/bin/sh' >toolchain/bin/strip
chmod +x toolchain/bin/*
printf '%s\n' "FROM ${bases[1]}" 'COPY bin /usr/local/bin' >toolchain/Dockerfile
exits 0 docker build --tag "${bases[0]}" toolchain

step "the guide's command builds the image"
cd "$ROOT" || exit
exits 0 documented 'docker build --file packaging/Dockerfile --build-arg'
exits 0 podman save --output "$IMAGE_ARCHIVE" id-node
exits 0 docker run --rm --network none id-node --version
says "$(id-node --version)"

# Podman accepts these extensions, so only a search finds them.
step "the Dockerfile has no syntax that needs BuildKit"
exits 1 grep -E '^# *syntax *=|^[^#]*(--(mount|network|security|chmod|link)\b|<<)' "$dockerfile"
