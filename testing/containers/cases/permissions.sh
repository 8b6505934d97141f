# shellcheck shell=bash
# Files of root's: each error names the container's user and a remedy that keeps the identity.

load_image
found_network
mkdir secrets data
run_node() {
    docker run --rm --network host --volume "$WORK/secrets:/run/secrets:ro" \
        --volume "$WORK/data:/var/lib/id-node" id-node "$@"
}
join=(join --file /run/secrets/invitation --no-start)
advises_chown() {
    says "Permission denied" "user 65532" "$1"
    omits --ephemeral
    omits idticket
}

step "an unreadable invitation"
invite --name attic
mv invitation secrets
exits 2 run_node "${join[@]}"
advises_chown "chown 65532"
chown 65532 secrets/invitation

step "an unwritable data directory"
exits 1 run_node "${join[@]}"
advises_chown "chown -R 65532"
exits 1 run_node
advises_chown "chown -R 65532"
chown -R 65532 data
exits 0 run_node "${join[@]}"
says "joined office as attic"

step "a member's data directory that root has restored"
chown -R 0 data
chmod 700 data
exits 2 run_node "${join[@]}"
advises_chown "chown -R 65532"
exits 2 run_node
advises_chown "chown -R 65532"
chown -R 65532 data
exits 0 run_node "${join[@]}"
says "already in office as attic"
