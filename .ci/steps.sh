# shellcheck shell=bash
# Runs the steps of the scripts in this directory, and prints their results as a table.

logs=$(mktemp -d)
# One command for each failed step, which repeats it.
touch "$logs/failed-steps"
# A script that is a step of another adds to the lists of that one.
export HA_TEST_FAILURES=${HA_TEST_FAILURES:-$logs/failures}
export HA_TEST_TIMES=${HA_TEST_TIMES:-$logs/test-times}
trap 'rm -rf "$logs"' EXIT

# The seconds for which the hypervisor has withheld the processors since boot.
stolen() { awk -v ticks="$(getconf CLK_TCK)" '$1 == "cpu" { print int($9 / ticks) }' /proc/stat; }
stolen_before=$(stolen)

# Runs a command and records its result. A failure does not stop the later steps.
step() {
    local result=ok wall user system TIMEFORMAT='%0R %0U %0S' times=$logs/time
    local -x HA_TEST_FAILED_NAMES=$logs/names
    : >"$HA_TEST_FAILED_NAMES"
    printf '\n== %s (%s)\n' "$*" "$(date +%T)"
    (time "$@" 2>&3) 3>&2 2>"$times" || result=FAILED
    # The shell reports a fatal signal in the lines before the times.
    sed '$d' "$times"
    read -r wall user system < <(tail -n 1 "$times" | grep -xE '[0-9 ]+' || echo 0 0 0)
    printf '%-6s %6d %6d  %s\n' "$result" "$wall" $((user + system)) "$*" | tee -a "$logs/results"
    [ $result = ok ] && return
    printf 'HA_TEST_ONLY=%q step %s\n' "$(paste -sd' ' "$HA_TEST_FAILED_NAMES")" "$(printf '%q ' "$@")" \
        >>"$logs/failed-steps"
    return 1
}

# Prints the table, and fails if a step has failed.
finish() {
    local times=${CARGO_TARGET_DIR:-target}/test-times.txt
    if [ -s "$HA_TEST_TIMES" ]; then
        sort -rn "$HA_TEST_TIMES" >"$times"
        printf '\n== the tests with the most processor time; %s lists every test that nextest ran\n%s\n' "$times" "$(head -n 15 "$times")"
    fi
    [ ! -s "$HA_TEST_FAILURES" ] || printf '\n== failed tests\n%s\n' "$(cat "$HA_TEST_FAILURES")"
    printf '\n== results after %d s; the hypervisor withheld %d s of processor time\n' \
        "$SECONDS" $(($(stolen) - stolen_before))
    echo 'result wall/s  cpu/s  step'
    cat "$logs/results"
    ! grep -q '^FAILED' "$logs/results"
}

check_scripts() {
    git grep -zlE '^#!.*[/ ](ba)?sh$' -- ':!*.rs' ':!*.md' |
        xargs -0 shellcheck --external-sources --check-sourced
}

# The checks that need no build.
check_sources() {
    step cargo fmt --all --check
    step check_scripts
    step cargo update --quiet --workspace --locked
    step cargo update --quiet --workspace --locked --manifest-path tests/fuzz/Cargo.toml
}

# Runs the end-to-end tests of one tier: tier run|full
tier() {
    local filterset
    filterset=$(.ci/tier "$1") && tests/run --end-to-end --filterset "$filterset"
}

build_simulation() { cargo build --quiet --workspace --bin ha-simulations --examples; }

# The summary names a failed sweep, because the log may be cut.
simulate() {
    "${CARGO_TARGET_DIR:-target}/debug/ha-simulations" "$@" && return
    echo "ha-simulations $*" >>"$HA_TEST_FAILURES"
    return 1
}

# The basic tests that bound real time, and so need a quiet machine.
# shellcheck disable=SC2034
IN_TIME='test(/_in_time$/)'

# The tests that compare a generated file with its source. They rewrite it if HA_UPDATE_DOCS is 1.
# The gate finds them only in the test programs that `tests/run --gate` builds.
# shellcheck disable=SC2034
GENERATED='test(the_reference_describes) | test(the_pages_show_the_stored_samples)'
