# Runs named steps and reports their results. .ci/run and .ci/long source this file:
#   . .ci/steps.sh PATTERN    skips the steps whose names do not match this regular expression
step_pattern=$1
step_results=()
step_failures=()

# step NAME COMMAND...: runs the command and returns its status.
step() {
  local name=$1 began=$SECONDS log status result
  shift
  [[ $name =~ $step_pattern ]] || return 0
  echo "=== $name"
  log=$(mktemp)
  # A pipeline would wait for every process that the command leaves behind.
  "$@" > >(tee "$log") 2>&1
  status=$?
  sleep 0.5 # lets tee finish
  if [ $status = 0 ]; then
    result=ok
  else
    result="FAILED with $status"
    step_failures+=("--- $name"$'\n'"$(grep -E -A 2 'FAIL|panicked at|^error' "$log" | head -n 15; echo ...; tail -n 10 "$log")")
  fi
  rm "$log"
  step_results+=("=== $name: $result after $((SECONDS - began)) s")
  echo "${step_results[-1]}"
  return $status
}

# Lists all results and repeats the errors, because a CI service may keep only the end of a log.
summarize() {
  [ ${#step_results[@]} != 0 ] || { echo "no step matches '$step_pattern'" >&2; return 64; }
  echo
  printf '%s\n' "${step_results[@]}" "${step_failures[@]}"
  [ ${#step_failures[@]} = 0 ]
}
