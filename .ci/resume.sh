# shellcheck shell=bash
# Makes a script's steps resumable: it records their results for the commit, and leaves out those that have passed.
# docs/testing/checks.md has the rules. Source it after steps.sh, in the root of the checkout, and end with `conclude`:
#   . .ci/resume.sh resume|again|status
resume_mode=$1
resume_names=()
resume_commit=$(git rev-parse -q --verify HEAD)
# One line for each run of a step: name, result, seconds, date and settings, separated by tabs.
resume_file=target/long/$resume_commit.tsv
# The variables that change how much a step checks, or its limits.
resume_variables='(^|_)(SEEDS?|ROUNDS|KILLS|FREEZES|MINUTES|SECONDS|VERSIONS|(MAX|WITHIN)_S)$|^(E2E_CONFIG|SKIPS_MAX)$'
resume_settings=$(for name in $(compgen -e | grep -E "$resume_variables" | LC_ALL=C sort); do printf '%s=%q ' "$name" "${!name}"; done)
resume_settings=${resume_settings% }

# Once the tree has differed from the commit, the rest of the run does not count, because a build may contain the difference.
is_at_commit() {
  local changes
  [ -z "${resume_has_changed:-}" ] && [ -n "$resume_commit" ] && [ "$(git rev-parse HEAD)" = "$resume_commit" ] &&
    changes=$(git --no-optional-locks status --porcelain --untracked-files=normal) && [ -z "$changes" ] && return
  [ -n "${resume_has_changed:-}" ] || echo "the working tree differs from the commit, so results are neither reused nor recorded${changes:+:$'\n'$changes}"
  resume_has_changed=yes
  return 1
}
is_at_commit

records() { [ ! -e "$resume_file" ] || cat "$resume_file"; }

# has_passed NAME: whether the step has passed with the current settings, and has not failed since with any.
has_passed() {
  records | name=$1 settings=$resume_settings awk -F '\t' '
    $1 == ENVIRON["name"] && ($5 == ENVIRON["settings"] || $2 == "failed") { last = $2 }
    END { exit last != "passed" }'
}

# Replaces the function of steps.sh.
step() {
  local status result seconds
  resume_names+=("$1")
  [ "$resume_mode" != status ] && is_selected "$1" || return 0
  if is_at_commit && [ "$resume_mode" = resume ] && has_passed "$1"; then
    echo "=== $1: has passed for this commit"
    resume_has_reused=yes
    return 0
  fi
  echo "=== $1"
  seconds=$SECONDS
  run_step live "$@"
  status=$?
  case ${step_result:-} in ok) result=passed ;; SKIPPED) result=skipped ;; *) result=failed ;; esac
  if is_at_commit; then
    mkdir -p "${resume_file%/*}"
    printf '%s\t%s\t%d\t%s\t%s\n' "$1" $result $((SECONDS - seconds)) "$(date -u '+%F %H:%M')" "$resume_settings" >>"$resume_file"
  fi
  return $status
}

# Lists every step with its result for this commit. Succeeds if all have passed with the default settings.
# A run with other settings can turn a step red, but never green.
print_table() {
  printf '\ncommit %s\n' "$resume_commit"
  records | names=$(printf '%s\n' "${resume_names[@]}") awk -F '\t' '
    $5 == "" || $2 == "failed" || !($1 in result) || (result[$1] != "passed" && result[$1] != "failed") {
      result[$1] = $5 != "" && $2 == "passed" ? "partial" : $2
      details[$1] = sprintf("%7d  %s  %s", $3, $4, $5)
    }
    END {
      total = split(ENVIRON["names"], names, "\n")
      printf "%-72s %-7s %7s  %-16s  %s\n", "step", "result", "seconds", "date (UTC)", "settings"
      for (i = 1; i <= total; i++) {
        shown = names[i] in result ? result[names[i]] : "not run"
        count[shown]++
        printf "%-72s %-7s %s\n", names[i], shown, details[names[i]]
      }
      printf "of %d steps: %d passed, %d failed, %d skipped, %d partial, %d not run\n", total,
        count["passed"], count["failed"], count["skipped"], count["partial"], count["not run"]
      exit count["passed"] != total
    }'
}

# Prints the table, and then the summary of the steps that have just run.
# shellcheck disable=SC2154 # steps.sh sets step_logs
conclude() {
  local status=0
  print_table && is_at_commit || status=1
  if [ "$resume_mode" != status ]; then
    [ ! -s "$step_logs/started" ] && [ -n "${resume_has_reused:-}" ] || { summarize; return; }
    status=0
  fi
  rm -r "$step_logs"
  return $status
}
