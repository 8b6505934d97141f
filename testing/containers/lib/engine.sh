# shellcheck shell=bash
# Podman as `docker`, on the machine `server`. It uses neither cgroups nor a registry.

mkdir /etc/containers
cat >/etc/containers/containers.conf <<END
[containers]
cgroups = "disabled"
# The defaults may exceed this machine's hard limits.
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
init_path = "$ENGINE/debian/usr/bin/catatonit"
log_driver = "k8s-file"
seccomp_profile = "$ENGINE/conda/share/containers/seccomp.json"

[engine]
cgroup_manager = "cgroupfs"
conmon_path = ["$ENGINE/conda/bin/conmon"]
events_logger = "file"
helper_binaries_dir = ["$ENGINE/conda/lib/podman", "$ENGINE/debian/usr/lib/podman", "$ENGINE/debian/usr/bin"]
pull_policy = "never"
runtime = "crun"
runtimes.crun = ["$ENGINE/conda/bin/crun"]

[network]
firewall_driver = "nftables"
END
cat >/etc/containers/storage.conf <<END
[storage]
driver = "overlay"
graphroot = "/var/lib/containers/storage"
runroot = "/run/containers/storage"
END
jq --null-input '[{ type: "insecureAcceptAnything" }] as $accept | {
    default: [{ type: "reject" }],
    transports: (["containers-storage", "docker-archive", "tarball"] | map({ (.): { "": $accept } }) | add)
}' >/etc/containers/policy.json
export CONTAINERS_CONF=/etc/containers/containers.conf CONTAINERS_STORAGE_CONF=/etc/containers/storage.conf
export PODMAN_IGNORE_CGROUPSV1_WARNING=1

podman() { on server "$ENGINE/conda/bin/podman" "$@"; }

docker() {
    case $1 in
    # Only Docker's image format has a health check.
    build) podman build --format docker --network host --pull=never --runtime-flag cgroup-manager=disabled "${@:2}" ;;
    compose) DOCKER_HOST=unix://$WORK/podman.sock on server "$ENGINE/conda/bin/docker-compose" "${@:2}" ;;
    *) podman "$@" ;;
    esac
}

# Starts the API server that `docker compose` needs.
serve_api() {
    podman system service --time 0 "unix://$WORK/podman.sock" >"$WORK/logs/api" 2>&1 &
    await curl --fail --silent --unix-socket "$WORK/podman.sock" http://localhost/_ping
}

# Loads the image that the case `image` has built.
load_image() {
    exits 0 podman load --input "$IMAGE_ARCHIVE"
    podman tag id-node id-node:local docker.io/library/id-node
}

# await_node CONTAINER: waits until its node responds.
await_node() { await docker exec "$1" id-cli ping --timeout 2; }

# node_id CONTAINER
node_id() { docker exec "$1" id-cli status | sed -n 's/^node id: //p'; }

print_logs() {
    local container
    find "$WORK/logs" -type f -exec tail --verbose --lines 10 {} +
    for container in $(docker ps --all --format '{{.Names}}'); do
        echo "==> container $container <=="
        docker logs --tail 10 "$container" || true
    done
}
