# shellcheck shell=bash
# Remembers which stages passed on a commit, so that runner.sh can resume a run.
# Safety: a stage has a file in PASSED only if it last ran to its end on COMMIT and on its build.

# The directory of COMMIT's passes, or empty if this run neither reads nor writes them.
PASSED=

is_clean() {
  local changes
  changes=$(git --no-optional-locks status --porcelain --untracked-files=normal) && [ -z "$changes" ]
}

# The variables that are set and that a test reads, such as SEEDS or ETCD_NODE_CMD.
test_settings() {
  git grep -ohP 'process\.env(\[.|\.)\w+|\{.*\} = process\.env|\$\{\w+:?[-=+]' -- test bench '*.test.ts' |
    grep -owE '[A-Z][A-Z0-9_]+' | grep -xFf <(compgen -e) |
    grep -vxE 'PATH|HOME|TMPDIR|CHROMIUM|ETCD_TEST_CACHE' | sort -u | xargs
}

open_passes() {
  local settings
  settings=$(test_settings)
  if ! is_clean; then
    echo 'No results are reused or remembered: the tree has uncommitted changes.' >&2
  elif [ -n "$settings" ]; then
    echo "No results are reused or remembered: the environment sets $settings." >&2
  else
    COMMIT=$(git rev-parse HEAD) || return
    PASSED=$STATE/passed/$COMMIT
    mkdir -p "$PASSED"
  fi
}

pass_of() { echo "$PASSED/${1//[:\/]/-}"; }

# Git ignores these, so a clean tree can still have the build of another commit.
build_digest() {
  find dist node_modules/.package-lock.json -type f -exec sha256sum {} + 2>&1 | LC_ALL=C sort | sha256sum
}

# This stage changes the machine and checks nothing, so every run repeats it.
is_installer() { [ "$1" = tools ]; }

has_passed() {
  [ -n "$PASSED" ] && [ -s "$(pass_of "$1")" ] || return
  [ "$1" != build ] || [ "$(<"$(pass_of build)")" = "$(build_digest)" ]
}

forget() { [ -z "$PASSED" ] || rm -f "$(pass_of "$1")"; }

# is_unchanged STAGE MARKER: the stage has seen only COMMIT since the file MARKER was made. The
# times reveal an edit that was undone.
is_unchanged() {
  local file
  is_clean && [ "$(git rev-parse HEAD)" = "$COMMIT" ] || return
  while IFS= read -rd '' file; do [ ! "$file" -nt "$2" ] || return; done < <(git ls-files -z)
  [ "$1" = build ] || { has_passed build && [ -z "$(find dist -type f -newer "$2")" ]; }
}

# remember STAGE MARKER
remember() {
  local digest
  if [ -z "$PASSED" ] || is_installer "$1"; then return 0; fi
  if is_unchanged "$@" && digest=$(build_digest); then
    echo "$digest" >"$(pass_of "$1")"
  else
    echo "$1 does not count: the files or the build are not those of ${COMMIT:0:8}"
    return 1
  fi
}

# print_owed STAGE...: fails if any is owed.
print_owed() {
  local stage owed=()
  for stage in "$@"; do is_installer "$stage" || has_passed "$stage" || owed+=("$stage"); done
  echo "still owed${PASSED:+ on ${COMMIT:0:8}}: ${owed[*]:-nothing}"
  [ ${#owed[@]} = 0 ]
}

# print_record STAGE...: prints the record of a release, or fails if any stage is owed.
print_record() {
  local stage
  print_owed "$@" >&2 || return
  printf '.ci/long passed on %s\n\n' "$COMMIT"
  for stage in "$@"; do is_installer "$stage" || echo "$stage"; done
}
