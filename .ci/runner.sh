# Runs the stages of .ci/stage, each once. A failed stage does not stop the others: the run ends
# with a list of results, and fails unless every stage passed.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1

STAGE_SECONDS_MAX=${STAGE_SECONDS_MAX:-2700}
PHASES=()

# phase LANE...: phases run in order, and the lanes of one phase at the same time (in order with
# SERIAL=1). A lane is a comma-separated sequence of stages, each NAME or NAME:ARGUMENT.
phase() { PHASES+=("$*"); }

# queue LANES STAGE...: a phase in which each lane takes the next stage that has not started.
queue() {
  local i lanes=() stages="${*:2}"
  for ((i = 0; i < $1; i++)); do lanes+=("${stages// /,}"); done
  phase "${lanes[@]}"
}

# selected STAGES: those that the command line asks for, one per line.
selected() {
  local stage
  for stage in ${1//,/ }; do
    if [[ -z $WANTED || " $WANTED " == *" $stage "* || " $WANTED " == *" ${stage%%:*} "* ]]; then
      echo "$stage"
    fi
  done | awk '!seen[$0]++'
}

run_stage() {
  local stage=$1 file=$LOGS/${1//[:\/]/-} started=$SECONDS result=ok
  # mkdir is atomic, so only one lane of a queue gets the stage.
  mkdir "$file.taken" 2>/dev/null || return 0
  echo "==== $stage started at $SECONDS s"
  timeout --verbose --kill-after 30 "$STAGE_SECONDS_MAX" bash .ci/stage ${stage/:/ } \
    >"$file.log" 2>&1 </dev/null &
  wait $! || result=FAILED
  printf '%-6s %-16s %4d s\n' "$result" "$stage" $((SECONDS - started)) >"$file.result"
  # The lock keeps the output of two stages apart.
  flock "$LOGS" cat "$file.log" - <<<"==== $(<"$file.result")"
}

stop_jobs_on_signal() { trap 'kill $(jobs -p) 2>/dev/null; wait; exit 130' INT TERM HUP; }

run_lane() {
  local stage
  stop_jobs_on_signal
  for stage in $(selected "$1"); do run_stage "$stage"; done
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
  if [ ${#failed[@]} -gt 0 ]; then
    echo "FAILED: ${failed[*]} (logs in $LOGS)"
    return 1
  fi
  rm -r "$LOGS"
  echo 'all stages passed'
}

# run_phases [STAGE...]
run_phases() {
  local name lanes lane
  for name in "$@"; do
    [ -z "$(WANTED=$name selected "${PHASES[*]}")" ] || continue
    echo "unknown stage $name; the stages are:" $(WANTED= selected "${PHASES[*]}") >&2
    return 2
  done
  WANTED=$*
  LOGS=$(mktemp -d -t etcd-ci-logs.XXXXXX) || return
  echo "Node $(node --version); running stages log to $LOGS"
  stop_jobs_on_signal
  for lanes in "${PHASES[@]}"; do
    for lane in $lanes; do
      run_lane "$lane" &
      [ -z "${SERIAL:-}" ] || wait
    done
    wait
  done
  summarize
}
