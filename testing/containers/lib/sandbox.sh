# shellcheck shell=bash
# Usage: sandbox.sh CASE
# Hides the machine's state from podman and the nodes, and then executes CASE. `run` starts this as
# the first process of new namespaces, which have no route to any other network.
set -euo pipefail
if [ $$ != 1 ] || [ "$(ip -oneline link | wc -l)" != "$(ip -oneline link | grep -c 'state DOWN')" ]; then
    echo "expected new namespaces: use testing/containers/run" >&2
    exit 1
fi

for dir in /run /var/lib /var/cache /var/tmp /dev/shm /sys/fs/cgroup; do
    mount -t tmpfs -o mode=755 tmpfs "$dir"
done
WORK=/run/work
mkdir -p $WORK/{bin,etc-upper,etc-work,home,logs,netns,tmp}
mount -t overlay -o lowerdir=/etc,upperdir=$WORK/etc-upper,workdir=$WORK/etc-work overlay /etc
rm -rf /etc/resolv.conf /etc/containers /etc/id /etc/id-node
touch /etc/resolv.conf
# Other users than root may be unable to reach the programs at their own path.
mount --bind -o ro "$PROGRAMS" $WORK/bin
export HOME=$WORK/home TMPDIR=$WORK/tmp PATH=$WORK/bin:$PATH
cd $WORK

for library in checks machines engine recipes; do
    # shellcheck source=/dev/null
    . "$(dirname "$0")/$library.sh"
done
trap '[ $? = 0 ] || print_logs' EXIT
# shellcheck source=/dev/null
. "$1"
