# shellcheck shell=sh
# Runs steps without stopping at a failure, and ends with the time and result of each. Source it from the root.

summary='' failures=0

# step COMMAND...
step() {
    echo "== $*"
    step_start=$(date +%s)
    if "$@"; then record passed "$@"; else record FAILED "$@"; fi
}

# record RESULT COMMAND...: adds the step that began at `step_start` to the summary.
record() {
    [ "$1" != FAILED ] || failures=$((failures + 1))
    step_result=$1
    shift
    summary="$summary$(printf '%-11s %5d s  %s' "$step_result" $(($(date +%s) - step_start)) "$*")
"
}

# Prints the summary, and fails if a step has failed.
finish() {
    printf '\n%s' "$summary"
    [ "$failures" -eq 0 ]
}
