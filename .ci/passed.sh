# shellcheck shell=bash
# Remembers which stages passed on which files, for runner.sh. PASSED is the directory of the
# records, or empty if this run neither reads nor writes them.
# Safety: a record means that the stage ran to its end on the files that can affect it, and on their
# build.
# shellcheck source=.ci/subjects.sh
. .ci/subjects.sh
PASSED=
# The names of records that a commit carries, one on each line.
SAVED=.ci/passed.txt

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

open_records() {
  local settings
  settings=$(test_settings)
  if ! is_clean; then
    echo 'No results are reused or remembered: the tree has uncommitted changes.'
  elif [ -n "$settings" ]; then
    echo "No results are reused or remembered: the environment sets $settings."
  else
    COMMIT=$(git rev-parse HEAD) || return
    PASSED=$STATE/passed
    mkdir -p "$PASSED"
  fi
}

# A record is named by its stage and a hash of the files of COMMIT that can affect the stage.
record_of() {
  local object file digest
  digest=$(git ls-tree -rz "$COMMIT" | while IFS=$'\t' read -rd '' object file; do
    if affects "$1" "$file"; then echo "$object $file"; fi
  done | sha256sum)
  echo "$PASSED/${1//[:\/]/-}-${digest%% *}"
}

# Git ignores these, so a clean tree can still have the build of another commit.
build_digest() {
  find dist node_modules/.package-lock.json -type f -exec sha256sum {} + 2>&1 | LC_ALL=C sort | sha256sum
}

# This stage changes the machine and checks nothing, so every run repeats it.
is_installer() { [ "$1" = tools ]; }

# A local record overrides a saved one. An empty record is that of a run which has not passed.
has_passed() {
  local record
  [ -n "$PASSED" ] && record=$(record_of "$1") || return
  if [ "$1" = build ]; then
    [ -s "$record" ] && [ "$(<"$record")" = "$(build_digest)" ]
  elif [ -e "$record" ]; then
    [ -s "$record" ]
  else
    grep -qxF "${record##*/}" <(git show "$COMMIT:$SAVED" 2>/dev/null)
  fi
}

forget() { [ -z "$PASSED" ] || : >"$(record_of "$1")"; }

# save_records STAGE...: leaves out the build, whose record describes this clone's dist.
save_records() {
  local stage
  [ -n "$PASSED" ] || return
  for stage in "$@"; do
    if [ "$stage" != build ] && has_passed "$stage"; then basename "$(record_of "$stage")"; fi
  done >"$SAVED"
  echo "Commit $SAVED, which lists $(wc -l <"$SAVED") passed stages."
}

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
    echo "$digest" >"$(record_of "$1")"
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
