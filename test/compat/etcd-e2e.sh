#!/bin/bash
# etcd-e2e.sh server|etcdctl [PATTERN]
# Runs etcd 3.4's own process tests, from Debian's golang-etcd-server-dev, on this build's server or
# etcdctl, in a new network namespace. Without PATTERN it runs the selection that README.md describes.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
. "$HERE/../support/shipped.sh"

case "${1:-}" in
  server)
    SERVER=${ETCD_CMD:-$(command_of etcd)} CTL=/usr/bin/etcdctl LIST=e2e-known
    SELECTION='TLS|Auth|User|Role|TestEtcd(MultiPeer|UnixPeers|PeerNameAuth)|RevokedCRL|CipherSuites'
    SELECTION+='|TestCtlV2|TestV2Curl|TestGateway|TestGrpcproxy'
    ;;
  etcdctl) SERVER=/usr/bin/etcd CTL=${ETCDCTL_CMD:-$(command_of etcdctl)} LIST=ctl-known SELECTION='TestCtlV[23]' ;;
  *) sed -n '2s/^#/usage:/p' "$0" >&2; exit 2 ;;
esac
# The programs would take these for their own settings.
unset "${!ETCD@}"
# Node would parse this bundle at each of the dozens of starts in a test.
unset NODE_EXTRA_CA_CERTS

WORK=$(mktemp -d -t etcd-e2e.XXXXXX)
trap 'rm -rf "$WORK"' EXIT
printf '#!/bin/sh\nexec %s "$@"\n' "$SERVER" >"$WORK/etcd"
printf '#!/bin/sh\nexec %s "$@"\n' "$CTL" >"$WORK/etcdctl"
chmod 755 "$WORK/etcd" "$WORK/etcdctl"
cd /usr/share/gocode/src/go.etcd.io/etcd/tests/e2e
# The overlay lengthens one time limit of the suite, and leaves the assertions alone.
if [ "$1" = etcdctl ]; then
  # A test has 15 s, and some start etcdctl dozens of times, which takes Node longer than that on a
  # slow machine.
  FILE=ctl_v3_test.go EDIT='s/timeout := ret.getTestTimeout()/& + 30*time.Second/'
else
  # The MaxStreams tests sleep for 3 s, and then assume that their watches are open. On a slow
  # machine, a new member needs longer than that for 99 TLS connections.
  FILE=v3_curl_maxstream_test.go EDIT='s/time.Sleep(3 /time.Sleep(6 /'
fi
sed "$EDIT" "$FILE" >"$WORK/$FILE"
printf '{"Replace": {"%s": "%s"}}' "$FILE" "$WORK/$FILE" >"$WORK/overlay.json"
GO111MODULE=off GOPATH=/usr/share/gocode GOFLAGS=-overlay=$WORK/overlay.json \
  /usr/bin/go test -c -o "$WORK/suite" .

EXCLUDED=$(sed -n "/<!-- $LIST -->/,/<!-- \/$LIST -->/p" "$HERE/README.md" |
  sed -n 's/^- `\([A-Za-z0-9_*]*\)`.*/\1/p' | sed 's/\*/.*/g' | paste -sd '|')
[ $# -lt 2 ] || SELECTION=$2 EXCLUDED=
TESTS=$("$WORK/suite" -test.list "$SELECTION" | grep '^Test' | grep -vxE "$EXCLUDED") ||
  { echo "no test matches $SELECTION" >&2; exit 1; }

# Every selected test must report PASS. The exit status is not used, because the suite also fails
# when its last etcdctl has printed everything but not yet exited. The PID namespace ends any
# process that a failed test leaves behind.
TMPDIR=$WORK unshare --net --pid --kill-child --mount-proc bash -c 'ip link set lo up && "$@"; exit' - \
  "$WORK/suite" -bin-dir "$WORK" -test.v -test.timeout 20m \
  -test.run "^($(paste -sd '|' <<<"$TESTS"))\$" 2>&1 | tee "$WORK/log" || true
FAILED=$(grep -vxFf <(sed -n 's/^--- PASS: \(\w*\) .*/\1/p' "$WORK/log") <<<"$TESTS" || true)
echo "$(grep -c '^--- PASS' "$WORK/log") of $(wc -l <<<"$TESTS") tests passed"
[ -z "$FAILED" ] || { echo "not passed:" $FAILED; exit 1; }
