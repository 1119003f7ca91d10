# shellcheck shell=bash
# Collects the results of all test runners, and prints their sum. `work` is an empty folder for them.

# Lines of OUTCOME TAB TEST, where the outcome is `passed` or `failed`.
export GFS_RESULTS=${work:?}/results
# Lines of TEST TAB REASON (tests/prerequisites). A caller that collects them, too, gets a copy.
callers_skips=${GFS_SKIPS:-/dev/null}
export GFS_SKIPS=$work/skips
touch "$GFS_RESULTS" "$GFS_SKIPS"

# record OUTCOME TEST
record() { printf '%s\t%s\n' "$1" "$2" >>"$GFS_RESULTS"; }
count_failures() { grep -c '^failed' "$GFS_RESULTS" || true; }
count_reports() { cat "$GFS_RESULTS" "$GFS_SKIPS" | wc -l; }

# suite NAME COMMAND..: runs a command that records its tests. The suite itself counts as a failed test if it records
# none, or fails without recording a failure, as after a compile error.
suite() {
    local name=$1 started=$SECONDS failures reports
    shift
    failures=$(count_failures) reports=$(count_reports)
    echo "== $name"
    if ! "$@"; then
        (($(count_failures) > failures)) || record failed "$name"
    elif (($(count_reports) == reports)); then
        record failed "$name: no test ran"
    fi
    echo "== $name: $((SECONDS - started)) s"
}

# Prints the skipped tests with their reasons, the failed tests, and the totals. Fails if a test has failed.
summarise() {
    cat "$GFS_SKIPS" >>"$callers_skips"
    sort -u -t $'\t' -k 2 -k 1,1 "$GFS_SKIPS" | awk -F '\t' '
        FILENAME == "-" {
            if ($2 != reason) print "skipped: " (reason = $2)
            print "    " $1
            skips[$1]
            next
        }
        $1 == "failed" { print "FAILED: " $2; failed++; delete skips[$2] }
        $1 == "passed" && !($2 in skips) { passed++ }
        END {
            for (test in skips) skipped++
            printf "%d passed, %d failed, %d skipped\n", passed, failed, skipped
            exit failed > 0
        }' - "$GFS_RESULTS"
}
