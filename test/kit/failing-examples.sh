#!/usr/bin/env bash
# The pytest and Go fixtures print the call log of a test that fails, and only then.
# Usage: failing-examples.sh PYTHON PROGRAM, after the examples' dependencies are installed.
set -euo pipefail
python=$1 program=$2
dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
cp -r "$(dirname "$0")"/../../examples/{pytest,go} "$dir"

cat >>"$dir/pytest/test_etcd.py" <<'END'
@pytest.mark.parametrize("key", ["passing", "failing"])
def test_planted(store, key):
    connect(store).put(key, "1")
    assert key == "passing"
END
cat >>"$dir/go/etcd_test.go" <<'END'
func TestPlantedPass(t *testing.T) { put(t, connect(t, Start(t, "/stores", nil)), "passing", "1") }
func TestPlantedFail(t *testing.T) {
	put(t, connect(t, Start(t, "/stores", nil)), "failing", "1")
	t.Fatal("on purpose")
}
END

check() {
  local output
  output=$(node "$program" run --control -- "$@" 2>&1) || true
  [[ $output == *'put "failing": OK'* && $output != *'put "passing"'* ]] && return
  printf '%s\nexpected the call log of the failing test only\n' "$output" >&2
  return 1
}
check "$python" -B -m pytest -p no:cacheprovider -k planted "$dir/pytest"
check go -C "$dir/go" test -count=1 -vet=off -v -run Planted
