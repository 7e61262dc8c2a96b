# Settings and functions shared by the Patroni labs. The environment overrides every setting.
LAB_HOME=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$LAB_HOME/../support/shipped.sh"
: "${ETCD_CMD:=$(command_of etcd)}"
: "${ETCD_EXTRA:=}" # more server flags
: "${ETCD_AUTH:=}"  # USER:PASSWORD turns on authentication
: "${ETCD_TLS:=}"   # any value turns on mutual TLS
: "${CLIENT_CERT:=client}" # the name of Patroni's certificate and key
: "${ETCD_PORT:=42379}" "${ETCD_PEER_PORT:=42380}" "${ETCDCTL:=etcdctl}"
: "${PG_BIN:=$(find /usr/lib/postgresql -maxdepth 2 -name bin | sort -V | tail -n 1)}"
: "${PATRONI_CMD:=/usr/bin/patroni}" "${PATRONICTL_CMD:=/usr/bin/patronictl}"
: "${PG_PORT0:=45432}" "${REST_PORT0:=48008}" # plus the node's number
: "${DCS_SECTION:=etcd3}" "${SCOPE:=lab}" "${FAILSAFE:=false}"
: "${TTL:=20}" "${LOOP_WAIT:=5}" "${RETRY_TIMEOUT:=5}"
NODES='0 1'
ETCD_URL=http${ETCD_TLS:+s}://127.0.0.1:$ETCD_PORT
FAILS=0

# Restarts the calling script in a new network namespace, where outgoing connections cannot take
# the lab's fixed ports, and creates the work directory LAB.
begin_lab() {
  if [ -z "${LAB_NS:-}" ]; then
    LAB_NS=1 exec unshare -n bash -ec 'ip link set lo up
      echo 50000 65535 >/proc/sys/net/ipv4/ip_local_port_range; exec bash "$0"' "$0"
  fi
  $ETCD_CMD --version && $PATRONI_CMD --version && "$PG_BIN/postgres" --version || exit 1
  LAB=$(mktemp -d -t patroni-lab.XXXXXX) || exit 1
  export LAB
  chown postgres:postgres "$LAB"
  chmod 755 "$LAB"
  trap end_lab EXIT
}

# Stops every process. After a failure it prints the logs' last lines and keeps the directory.
end_lab() {
  local status=$?
  lab down
  log "failed checks: $FAILS"
  if [ "$status" = 0 ] && [ "$FAILS" = 0 ]; then
    rm -rf "$LAB"
  else
    tail -n 40 "$LAB"/*.log
    exit 1
  fi
}

lab() { "$LAB_HOME/ctl.sh" "$@"; }
log() { echo "$(date +%T) $*"; }
fail() { log "FAIL $*"; FAILS=$((FAILS + 1)); return 1; }

# check DESCRIPTION COMMAND...
check() {
  if "${@:2}" >/dev/null 2>&1; then log "ok   $1"; else fail "$1"; fi
}

# wait_for SECONDS DESCRIPTION COMMAND...
wait_for() {
  local started=$SECONDS
  until "${@:3}" >/dev/null 2>&1; do
    [ $((SECONDS - started)) -le "$1" ] || fail "$2 (not within $1 s)" || return
    sleep 0.3
  done
  log "ok   $2 ($((SECONDS - started)) s)"
}

# stop_pid FILE [SIGNAL]: sends SIGKILL if the process is still there after ten seconds.
stop_pid() {
  local pid
  [ -f "$1" ] || return 0
  pid=$(head -n 1 "$1")
  kill "-${2:-TERM}" "$pid" 2>/dev/null
  timeout 10 tail --pid "$pid" -s 0.1 -f /dev/null || kill -KILL "$pid" 2>/dev/null
  rm -f "$1"
}

# etcdctl for the single member that ctl.sh starts.
member_ctl() {
  $ETCDCTL --endpoints="$ETCD_URL" \
    ${ETCD_TLS:+--cacert=$LAB/tls/ca.crt --cert=$LAB/tls/client.crt --key=$LAB/tls/client.key} "$@"
}

# leader_index BASE_PORT: reads `endpoint status -w json` of members whose ports are ten apart.
leader_index() {
  python3 -c 'import json, sys
for e in json.load(sys.stdin):
    if e["Status"]["leader"] == e["Status"]["header"]["member_id"]:
        print((int(e["Endpoint"].rsplit(":", 1)[1]) - int(sys.argv[1])) // 10)' "$1"
}

# The first argument of these functions is the number of a PostgreSQL node.
code() { curl -s -m 3 -o /dev/null -w '%{http_code}' "http://127.0.0.1:$((REST_PORT0 + $1))$2"; }
pg() { "$PG_BIN/psql" -h 127.0.0.1 -p $((PG_PORT0 + $1)) -U postgres -d postgres -Atc "$2"; }
is_leader() { [ "$(code "$1" /primary)" = 200 ]; }
is_replica() { [ "$(code "$1" /replica)" = 200 ]; }
setting_is() { [ "$(pg "$1" 'show work_mem')" = "$2" ]; }
# From the WAL position: the control file names a new timeline only after the next checkpoint.
timeline() { pg "$1" 'select left(pg_walfile_name(pg_current_wal_lsn()), 8)'; }
timeline_is() { [ -n "$2" ] && [ "$(timeline "$1")" = "$2" ]; }

# Sets L to the leader's number and R to the other node's.
has_leader() {
  local n
  for n in $NODES; do is_leader "$n" && L=$n R=$((1 - n)) && return; done
}
no_leader() { ! (has_leader); }
find_leader() {
  wait_for 90 "a leader exists" has_leader || exit 1
  wait_for 90 "pg$R is a replica" is_replica "$R"
}

# stays SECONDS NODE: the node is the leader in every sample, two per second.
stays() {
  local missed=0
  for _ in $(seq $(($1 * 2))); do
    is_leader "$2" || missed=$((missed + 1))
    sleep 0.5
  done
  check "pg$2 stays leader for $1 s ($missed samples missed)" [ $missed = 0 ]
}
