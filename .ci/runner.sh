# Runs the stages of .ci/stage, each once. A failed stage does not stop the others: the run ends
# with a list of results, and fails unless every stage passed.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1

STAGE_SECONDS_MAX=${STAGE_SECONDS_MAX:-3600}
PHASES=()
# Shared by all worktrees.
STATE=$(git rev-parse --path-format=absolute --git-common-dir)/ci || exit 1
# If a script sets this, it does not repeat a stage that passed on the same commit.
REMEMBER=
. .ci/resume.sh

# phase LANE...: phases run in order, and the lanes of one phase at the same time (in order with
# SERIAL=1). A lane is a comma-separated sequence of stages, each NAME or NAME:ARGUMENT.
phase() { PHASES+=("$*"); }

# queue STAGE...: prints a lane. A stage may be in several lanes: the first to reach it runs it.
queue() { local IFS=,; echo "$*"; }

# selected STAGES: those that the command line asks for, one per line.
selected() {
  local stage
  for stage in ${1//,/ }; do
    if [[ -z $WANTED || " $WANTED " == *" $stage "* || " $WANTED " == *" ${stage%%:*} "* ]]; then
      echo "$stage"
    fi
  done | awk '!seen[$0]++'
}

# Runs a stage, and writes its CPU time to the file $0. After a signal it waits for the stage's
# cleanup and fails, whatever the stage's own status.
TIMED='trap "exit 143" INT TERM HUP
  bash .ci/stage "$@"
  status=$?
  LC_ALL=C; times >"$0"
  exit $status'

run_stage() {
  local stage=$1 file=$LOGS/${1//[:\/]/-} started=$SECONDS result=ok job cpu
  # mkdir is atomic, so only one lane of a queue gets the stage.
  mkdir "$file.taken" 2>/dev/null || return 0
  if [ -z "${AGAIN:-}" ] && has_passed "$stage"; then
    printf '%-6s %-20s earlier\n' ok "$stage" >"$file.result"
    return
  fi
  forget "$stage"
  echo "==== $stage started at $SECONDS s"
  : >"$file.cpu"
  # No stage outlives a SIGKILL, which would disturb the next run: setpriv notices the end of the
  # lane, and the loop that of the runner.
  setpriv --pdeathsig TERM timeout --verbose --kill-after 30 "$STAGE_SECONDS_MAX" \
    bash -c "$TIMED" "$file.cpu" ${stage/:/ } >"$file.log" 2>&1 </dev/null &
  job=$!
  while kill -0 $job 2>/dev/null; do
    kill -0 $$ 2>/dev/null || exit 130
    sleep 0.2
  done
  wait $job || result=FAILED
  [ $result != ok ] || remember "$stage" "$file.taken" >>"$file.log" || result=FAILED
  cpu=$(awk -F '[ms ]+' '{ sum += 60 * ($1 + $3) + $2 + $4 } END { print int(sum) }' "$file.cpu")
  local row=($result $((SECONDS - started)) "$cpu")
  printf '%-6s %-20s %4d s, %4d s of CPU\n' $result "$stage" "${row[@]:1}" >"$file.result"
  printf '%s\t%s\t%s\t%s\t%d\t%d\n' "$BEGAN" "$VERSION" "$stage" "${row[@]}" >>"$STATE/times.tsv"
  # The lock keeps the output of two stages apart.
  flock "$LOGS" cat "$file.log" - <<<"==== $(<"$file.result")"
}

stop_jobs() { kill $(jobs -p) 2>/dev/null; wait; }
report_owed() { [ -z "$REMEMBER" ] || print_owed $(WANTED= selected "${PHASES[*]}"); }

run_lane() {
  local stage
  trap 'stop_jobs; exit 130' INT TERM HUP
  for stage in $(selected "$1"); do run_stage "$stage"; done
}

# name_failures STAGE: prints its first failed tests, each with the line that follows.
name_failures() {
  sed 's/\x1b\[[0-9;]*m//g' "$LOGS/${1//[:\/]/-}.log" |
    grep -aE -m 3 -A 1 --no-group-separator '(^| )FAIL |Unhandled (Error|Rejection)|^timeout: ' |
    cut -c 1-220 | sed "s|^ *|$1: |"
}

summarize() {
  local stage line failed=()
  # Some CI systems keep only the end of the output.
  for stage in $(selected "${PHASES[*]}"); do
    line=$(cat "$LOGS/${stage//[:\/]/-}.result")
    [[ $line != ok* ]] || continue
    printf '\n==== the end of the log of %s\n' "$stage"
    tail -n 40 "$LOGS/${stage//[:\/]/-}.log"
  done
  printf '\n==== results after %d s\n' "$SECONDS"
  for stage in $(selected "${PHASES[*]}"); do
    line=$(cat "$LOGS/${stage//[:\/]/-}.result")
    echo "$line"
    [[ $line == ok* ]] || failed+=("$stage")
  done
  report_owed
  if [ ${#failed[@]} -gt 0 ]; then
    for stage in "${failed[@]}"; do name_failures "$stage"; done
    echo "FAILED: ${failed[*]} (logs in $LOGS)"
    return 1
  fi
  rm -r "$LOGS"
  echo 'all stages passed'
}

# run_phases [--owed | --record | STAGE...]
run_phases() {
  local name lanes lane
  if [ -n "$REMEMBER" ]; then
    open_passes || return
    [ "$*" != --owed ] || { report_owed; return; }
    [ "$*" != --record ] || { print_record $(WANTED='' selected "${PHASES[*]}"); return; }
  fi
  for name in "$@"; do
    [ -z "$(WANTED=$name selected "${PHASES[*]}")" ] || continue
    echo "unknown stage $name; the stages are:" $(WANTED= selected "${PHASES[*]}") >&2
    return 2
  done
  WANTED=$*
  # A result counts only on the commit's own build.
  [ -z "$PASSED" ] || has_passed build || WANTED=${WANTED:+build $WANTED}
  BEGAN=$(date -u +%FT%TZ) VERSION=$(git describe --always --dirty --exclude '*')
  mkdir -p "$STATE" || return
  LOGS=$(mktemp -d -t etcd-ci-logs.XXXXXX) || return
  echo "Node $(node --version); running stages log to $LOGS"
  report_owed
  trap 'stop_jobs; report_owed; exit 130' INT TERM HUP
  for lanes in "${PHASES[@]}"; do
    for lane in $lanes; do
      run_lane "$lane" &
      [ -z "${SERIAL:-}" ] || wait
    done
    wait
  done
  summarize
}
