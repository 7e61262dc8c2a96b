# shellcheck shell=bash
# Runs the steps of a stage, for .ci/stage. A failed step does not stop the others, so that one run
# finds all failures.
FAILED_STEPS=()

timed() {
  local TIMEFORMAT="---- $*: %0R s, %0U + %0S s of CPU"
  time (set -e; "$@")
}

# step COMMAND...
step() {
  local status
  # Safety: before `||`, Bash would ignore the failures inside the command.
  set +e
  timed "$@"
  status=$?
  set -e
  [ $status = 0 ] || FAILED_STEPS+=("$*")
}

# together LINE...: runs each line of shell code as a step, all at the same time.
together() {
  local line pid pids=()
  for line in "$@"; do
    timed eval "$line" &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do
    wait "$pid" || FAILED_STEPS+=("$1")
    shift
  done
}

# Fails if a step has failed.
report_steps() {
  [ ${#FAILED_STEPS[@]} = 0 ] || { printf 'FAILED step: %s\n' "${FAILED_STEPS[@]}"; return 1; }
}
