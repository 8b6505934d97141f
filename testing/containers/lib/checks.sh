# shellcheck shell=bash
# Assertions. The first that fails ends the case.

# The limit for `await`. Origin: a join that cannot succeed gives up after a minute.
AWAIT_SECS=60

# Failures go to the original stderr, also from a command whose output is captured.
exec 3>&2

step() { echo "[$SECONDS s] $*"; }

fail() {
    echo "failure: $*" >&3
    exit 1
}

# await COMMAND...: polls until the command succeeds.
await() {
    local deadline=$((SECONDS + AWAIT_SECS))
    until "$@" >"$WORK/awaited" 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "timed out: $*"$'\n'"$(cat "$WORK/awaited")"
        sleep 0.2
    done
}

# exits CODE COMMAND...: runs the command, and leaves its stdout and stderr for `says` and `omits`.
exits() {
    local code=0
    "${@:2}" >"$WORK/output" 2>&1 || code=$?
    [ $code = "$1" ] || fail "exit code $code instead of $1: ${*:2}"$'\n'"$(last_output)"
}

last_output() { sed 's/idticket[a-z0-9]*/idticket…/g' "$WORK/output"; }

says() {
    local text
    for text; do
        grep -qF -- "$text" "$WORK/output" || fail "expected \"$text\" in:"$'\n'"$(last_output)"
    done
}

omits() { ! grep -qF -- "$1" "$WORK/output" || fail "unexpected \"$1\" in:"$'\n'"$(last_output)"; }

# equals WHAT ACTUAL EXPECTED
equals() { if [ -z "$2" ] || [ "$2" != "$3" ]; then fail "$1: \"$2\" instead of \"$3\""; fi; }

# prints PATTERN COMMAND...: returns whether the command's output matches.
prints() {
    local output
    output=$("${@:2}" 2>&1) || true
    echo "$output"
    grep -qE -- "$1" <<<"$output"
}
