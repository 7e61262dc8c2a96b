# Three etcd members for a Patroni lab, numbered from 0.
BASE_PORT=43000
client() { echo "127.0.0.1:$((BASE_PORT + 10 * $1))"; }
peer() { echo "http://127.0.0.1:$((BASE_PORT + 10 * $1 + 1))"; }
export LAB_HOSTS="'$(client 0)', '$(client 1)', '$(client 2)'"

start() (
  setsid $ETCD_CMD --name "m$1" --data-dir "$LAB/etcd-$1" \
    --listen-client-urls "http://$(client "$1")" --advertise-client-urls "http://$(client "$1")" \
    --listen-peer-urls "$(peer "$1")" --initial-advertise-peer-urls "$(peer "$1")" \
    --initial-cluster "m0=$(peer 0),m1=$(peer 1),m2=$(peer 2)" \
    $ETCD_EXTRA >>"$LAB/etcd-$1.log" 2>&1 </dev/null &
  echo $! >"$LAB/etcd-$1.pid"
)
is_healthy() { curl -sf -m 2 "http://$(client "$1")/health" | grep -q true; }
start_members() {
  local i
  for i in "$@"; do start "$i"; done
  for i in "$@"; do wait_for 30 "m$i is healthy" is_healthy "$i"; done
}
crash() { check "m$1 is killed" kill -KILL "$(cat "$LAB/etcd-$1.pid")"; }
etcd_leader() {
  $ETCDCTL --endpoints="$(client 0),$(client 1),$(client 2)" endpoint status -w json |
    leader_index $BASE_PORT
}
