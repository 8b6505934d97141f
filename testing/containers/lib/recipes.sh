# shellcheck shell=bash
# Reads commands from the guide and from the comments of the recipes, so that the cases run what
# users are told to.

GUIDE=$ROOT/docs/guides/containers.md

# The cases run as root.
sudo() { "$@"; }

# documented PREFIX [FILE]: executes the only command in FILE (default: the guide) with that prefix.
documented() {
    local file=${2:-$GUIDE} line commands=()
    # Without -r, `read` joins continued lines.
    # shellcheck disable=SC2162
    while read line; do
        line=${line#'#   '}
        if [[ $line == "$1"* ]]; then commands+=("$line"); fi
    done <"$file"
    [ ${#commands[@]} = 1 ] || fail "${#commands[@]} commands in $file start with \"$1\""
    eval "${commands[0]}"
}

MANIFEST=$ROOT/examples/service/kubernetes.yaml
# The name that podman gives the node's container.
POD=id-node-pod-id-node

# Writes the guide's reusable invitation to the file `invitation`.
invite_pods() {
    # shellcheck disable=SC2329 # The documented command calls it.
    (id-cli() { on desk id-cli "$@"; } && documented 'id-cli invite --reusable') 2>"$WORK/logs/invite"
}

# play [SED_SCRIPT]: replaces the pod by one from the manifest, and waits until its node responds.
play() {
    {
        jq --null-input --compact-output --rawfile text invitation \
            '{ apiVersion: "v1", kind: "Secret", metadata: { name: "id-node" }, data: { invitation: ($text | @base64) } }'
        echo ---
        # Podman does not support this field.
        sed -e 's/valueFrom: .*spec\.nodeName.*/value: server/' -e "${1:-}" "$MANIFEST"
    } >pod.yaml
    exits 0 podman kube play --replace pod.yaml
    await_node $POD
}
