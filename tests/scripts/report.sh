# shellcheck shell=bash
# Collects the results for tests/run.
#
# Neither libtest nor nextest lets a test skip itself, so both report such a test as passed. The
# test names itself in HA_TEST_SKIPS instead, and `correct` rewrites the runner's output.

report=$(mktemp -d)
trap 'rm -rf "$report"' EXIT
touch "$report"/{counts,failed,names,output,skipped,skips,times,timing.1,timing.2}
export HA_TEST_SKIPS=$report/skips HA_TEST_RETRIES=$report/timing.1
# These are the caller's settings. A test that starts tests/run itself must not inherit them.
all_times=${HA_TEST_TIMES:-/dev/null}
failed_names=${HA_TEST_FAILED_NAMES:-/dev/null}
read -ra only <<<"${HA_TEST_ONLY:-}"
unset HA_TEST_FAILED_NAMES HA_TEST_ONLY
export HA_TEST_TIMES=$report/times HA_TEST_LIBRARY_PATH=${LD_LIBRARY_PATH:-}

# The command without its long lists of tests.
abridged() { sed -E 's/ --skip [a-z0-9_]+//g; s/(--filterset .{60}).+/\1.../' <<<"$*"; }

# Runs a test runner. Set `is_retry` for a test that has been counted before.
run() {
    local began=$SECONDS
    : >"$HA_TEST_SKIPS"
    if [[ ${only[*]} && -z ${is_retry:-} ]]; then
        [[ " $* " == *" -- "* ]] || set -- "$@" --
        set -- "$@" --exact "${only[@]}"
    fi
    CARGO_TERM_COLOR=never "$@" </dev/null 2>&1 | tee "$report/output" | correct "$@" ||
        { name_failed_tests $? >>"$report/names"; note_failure "$@"; }
    [[ ${is_retry:-} ]] || require_selected_tests
    echo "-- $((SECONDS - began)) s: $(abridged "$@")"
}

# A failed test that has been renamed since must not look repaired.
require_selected_tests() {
    local name
    for name in "${only[@]}"; do
        grep -qaE "^ +[A-Z].*\[.* $name\$|^test $name .*\.\.\. (ok|FAILED)" "$report/output" && continue
        echo "the test $name did not run" >>"$report/failed"
        echo '?' >>"$report/names"
    done
}

# Prints the tests for which a runner has exited with this code. It prints `?` if they are not the
# whole failure, as after a build error, a time limit or the crash of a test program.
name_failed_tests() {
    case $1 in
        100)
            sed -nE '/^ +Summary \[/,$ s/^ +[A-Z][A-Z0-9 +-]+ \[.* ([^ ]+)$/\1/p' "$report/output"
            ;;
        101)
            sed -nE 's/^test ([^ ]+) .*\.\.\. FAILED$/\1/p; s/.*process didn.t exit successfully.*/?/p' "$report/output"
            ;;
    esac | grep . || echo '?'
}

# Records a failed runner and its first panics. CI repeats HA_TEST_FAILURES at the end of its log.
note_failure() {
    {
        abridged "$@"
        grep -aE -m20 '^ +(FAIL|TIMEOUT|SIG[A-Z]+) \[' "$report/output" | sort -u || true
        grep -aE -m10 -A2 --no-group-separator "^ *thread '.* panicked at |^error" "$report/output" || true
    } | cut -c1-400 | tee -a "$report/failed" >>"${HA_TEST_FAILURES:-/dev/null}"
}

# Filters the output of the runner that the arguments start, and records its totals.
correct() {
    local line passed=0 failed=0 skipped=0 summary='^test result: '
    local libtest_pass='^test ([^ ]+) .*\.\.\. ok$'
    local nextest_pass='^ +PASS \[.* ([^ ]+)$'
    [[ ${2:-} != nextest ]] || summary='^ +Summary \['
    while IFS= read -r line || [[ $line ]]; do
        if [[ $line =~ $libtest_pass ]] && was_skipped "${BASH_REMATCH[1]}"; then
            line=${line%ok}skipped skipped=$((skipped + 1))
        elif [[ $line =~ $nextest_pass ]] && was_skipped "${BASH_REMATCH[1]}"; then
            line=${line/PASS/SKIP} skipped=$((skipped + 1))
        elif [[ $line =~ $summary ]]; then
            local claimed
            claimed=$(count "$line" passed)
            passed=$((passed + claimed))
            failed=$((failed + $(count "$line" failed) + $(count "$line" 'timed out')))
            ((!skipped)) || line=${line/$claimed passed/$((claimed - skipped)) passed ($skipped more could not run)}
            skipped=0
        fi
        printf '%s\n' "$line"
    done
    # The file is complete only now. Its columns are the test, its process and the reason.
    skipped=$(cut -f1,2 "$HA_TEST_SKIPS" | sort -u | wc -l)
    if [[ ${is_retry:-} ]]; then
        echo "$((-failed)) $failed 0" >>"$report/counts"
    else
        sort -u "$HA_TEST_SKIPS" | cut -f3 >>"$report/skipped"
        echo "$((passed - skipped)) $failed $skipped" >>"$report/counts"
    fi
}

was_skipped() { [[ -s $HA_TEST_SKIPS && $'\n'$(<"$HA_TEST_SKIPS") == *$'\n'"$1"$'\t'* ]]; }

# Prints the number in front of a word in a runner's summary.
count() { if [[ $1 =~ ([0-9]+)\ $2 ]]; then echo "${BASH_REMATCH[1]}"; else echo 0; fi; }

section() { [[ -z $2 ]] || printf '\n== %s\n%s\n' "$1" "$2"; }

# Prints the verdict, and fails if a runner has failed. The argument says what did not run.
summarise() {
    local times
    # Bash also writes a line about a test that a signal has ended.
    times=$(awk '/^[0-9]/ { printf "%6.1f s cpu %6.1f s wall  %s %s\n", $1 + $2, $3, $4, $5 }' "$report/times" |
        tee -a "$all_times" | sort -rn | sed -n 1,15p)
    grep -qx '?' "$report/names" || sort -u "$report/names" >>"$failed_names"
    section 'the tests with the most processor time' "$times"
    section 'skipped, by reason' "$(sort "$report/skipped" | uniq -c)"
    section 'retried timing assertions' "$(cut -f3- "$report"/timing.*)"
    section 'left out' "$1"
    section 'FAILED commands' "$(cat "$report/failed")"
    awk '{ p += $1; f += $2; s += $3 } END { printf "\n%d passed, %d failed, %d skipped\n", p, f, s }' "$report/counts"
    [[ ! -s $report/failed ]]
}
