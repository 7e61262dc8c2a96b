# shellcheck shell=bash
DIST=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)/dist

# command_of NAME: the executable of the unpacked archive in TEST_ARCHIVE, or else this build.
command_of() {
  if [ -n "${TEST_ARCHIVE:-}" ]; then
    echo "$TEST_ARCHIVE/$1"
  else
    echo "$(command -v node) --no-warnings $DIST/$1.js"
  fi
}
