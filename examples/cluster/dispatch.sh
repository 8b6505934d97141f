#!/bin/sh
# A handler that sends the files in todo/ to workers, and stores their replies in done/. A job stays
# in todo/ until a worker has finished it. See docs/guides/cluster.md.
#
# usage: id-cli watch --local --initial --exec ./dispatch.sh
#
# A worker is a member with the service `job`, which reads a job and ends its reply with the line
# `JOB-DONE`. Needs flock.
set -eu
[ "${ID_STATE-}" = here ] || exit 0
case _,$ID_PEER_TAGS, in *[!\\],svc.job=up,*) ;; *) exit 0 ;; esac
mkdir -p 'done' running

# Runs the job $1 under a lock, which flock takes with the option $2. Fails if the worker is unusable.
run() (
    { command exec 8<"$1"; } 2>/dev/null && flock "$2" 8 && [ -e "$1" ] || exit 0
    job=${1#todo/} reply=running/$ID_PEER_ID.reply
    echo "$job: sent to $ID_PEER"
    if ! id-cli connect "$ID_PEER_ID" job --fail-fast <&8 >"$reply"; then
        echo "$job: interrupted on $ID_PEER"
        exit 1
    elif [ "$(tail -c 9 "$reply")" = JOB-DONE ]; then
        truncate -s -9 "$reply" && mv "$reply" "done/$job" && rm "$1" && echo "$job: done by $ID_PEER"
    else
        echo "$job: failed on $ID_PEER"
    fi
)

# `watch` runs one handler at a time, so each worker is served in the background.
(
    flock --nonblock 9 || exit 0
    trap 'rm -f "running/$ID_PEER_ID" "running/$ID_PEER_ID.reply"' EXIT
    for file in todo/*; do run "$file" --nonblock || exit; done
    # The second pass waits for the jobs of other workers, and takes over those that they leave.
    for file in todo/*; do run "$file" --exclusive || exit; done
) 9>"running/$ID_PEER_ID" &
