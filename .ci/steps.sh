# Runs named steps, alone or side by side, and reports their results, times and skipped checks.
# docs/testing/checks.md has the rules. The scripts in this folder source this file.
step_logs=$(mktemp -d "${TMPDIR:-/tmp}/quorate-steps.XXXXXX")
touch "$step_logs"/{started,results,failures,skips}

# A check that cannot run prints a line of this form. Its program exits with 77 unless it failed.
skip_line='^SKIP  .+ \[needs [^] ]+\]$'

# step NAME COMMAND...: runs the command, and succeeds unless the command fails.
step() {
  echo "=== $1"
  run_step live "$@"
}

# quiet_step NAME COMMAND...: like `step`, for background jobs. It prints the output at the end, in one piece.
quiet_step() {
  echo "=== $1: started"
  run_step quiet "$@"
}

# needs PROGRAM COMMAND...: runs the command if the program exists. Otherwise, skips the step.
needs() {
  command -v "$1" >/dev/null || { skip "$1"; return; }
  "${@:2}"
}

# skip THING: reports that the current step cannot run without THING.
skip() {
  echo "SKIP  $step_name [needs $1]"
  return 77
}

# counted COMMAND...: runs a test script, which must end with `N passed, M failed`. A script that checked nothing fails.
counted() {
  local status passed failed
  "$@"
  status=$?
  read -r passed _ failed _ < <(grep -aE '^[0-9]+ passed, [0-9]+ failed' "$step_log" | tail -n 1)
  [ -n "$passed" ] || { echo "FAIL  the script did not reach its end (status $status)"; return 1; }
  echo "$passed $failed" >>"$step_logs/counts"
  [ "$failed" = 0 ] || return 1
  [ "$passed" != 0 ] || [ $status != 0 ] || { echo "FAIL  the script ran no case"; return 1; }
  return $status
}

# Lists all results and repeats the errors, because a CI service may keep only the end of a log.
summarize() {
  local status=0
  wait
  [ -s "$step_logs/started" ] || { echo "no step has run" >&2; return 64; }
  printf '\n%-46s %6s %6s  %s\n' step seconds CPU result
  cat "$step_logs/results"
  printf '%-46s %6d\n' "all steps" $SECONDS
  [ "$(wc -l <"$step_logs/started")" = "$(wc -l <"$step_logs/results")" ] || echo "--- a step ended without a result" >>"$step_logs/failures"
  cat "$step_logs/failures"
  [ ! -s "$step_logs/failures" ] || status=1
  report_skips || status=1
  [ ! -e "$step_logs/counts" ] ||
    awk -v skipped="$(wc -l <"$step_logs/skips")" '{ p += $1; f += $2 } END { print p " passed, " f " failed, " skipped " skipped" }' "$step_logs/counts"
  if [ $status = 0 ]; then rm -r "$step_logs"; else echo "the logs are in $step_logs"; fi
  return $status
}

# run_step live|quiet NAME COMMAND...
run_step() {
  local mode=$1 step_name=$2 step_log job status result seconds user system TIMEFORMAT='%0R %0U %0S'
  shift 2
  echo "$step_name" >>"$step_logs/started"
  step_log=$(mktemp "$step_logs/${step_name//[^a-zA-Z0-9]/-}.XXX")
  # The output goes to a file, because a pipeline would wait for every process that the command leaves behind.
  { time { ("$@") >>"$step_log" 2>&1; }; } 2>"$step_log.time" &
  job=$!
  [ "$mode" = quiet ] || tail -n +1 -f -s 0.1 --pid $job "$step_log"
  wait $job
  status=$?
  read -r seconds user system < <(tail -n 1 "$step_log.time")

  result="FAILED with $status"
  if grep -aE "$skip_line" "$step_log" >>"$step_logs/skips"; then
    case $status in 0 | 77) result=SKIPPED ;; esac
  elif [ "$status" = 0 ]; then
    result=ok
  fi
  {
    flock 9
    [ "$mode" = live ] || cat "$step_log"
    echo "=== $step_name: $result after $seconds s"
    printf '%-46s %6d %6d  %s\n' "$step_name" "$seconds" $((user + system)) "$result" >>"$step_logs/results"
    [[ $result != FAILED* ]] || describe_failure >>"$step_logs/failures"
  } 9>"$step_logs/lock"
  [[ $result != FAILED* ]]
}

describe_failure() {
  echo "--- $step_name"
  { grep -aE -A 12 '^FAIL|^ERROR|panicked at|^error' "$step_log" | head -n 40; echo ...; tail -n 10 "$step_log"; } | cut -c 1-400
}

# Names the skipped checks. With CI=true, fails unless ALLOWED_SKIPS lists everything that they need.
report_skips() {
  local thing status=0
  sort -u -o "$step_logs/skips" "$step_logs/skips"
  echo "skipped checks: $(wc -l <"$step_logs/skips")"
  cat "$step_logs/skips"
  [ "${CI:-}" = true ] || return 0
  for thing in $(sed 's/.*\[needs \(.*\)\]$/\1/' "$step_logs/skips" | sort -u); do
    [[ ,${ALLOWED_SKIPS:-}, != *",$thing,"* ]] || continue
    echo "FAIL  checks were skipped for lack of '$thing': provide it, or add it to ALLOWED_SKIPS"
    status=1
  done
  return $status
}

# Background jobs ignore Ctrl-C, so an interrupted script ends them itself.
end_children() {
  local child
  for child in $(pgrep -P "$1"); do
    end_children "$child"
    kill "$child" 2>/dev/null
  done
}
trap 'end_children $$; exit 130' INT TERM
