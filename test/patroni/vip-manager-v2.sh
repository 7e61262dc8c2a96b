#!/bin/bash
# Debian's vip-manager 1, which uses the v2 API, moves an address as the leader key changes.
. "$(dirname "$0")/env.sh"
begin_lab
cd "$LAB" || exit 1
KEY=/service/$SCOPE/leader
VIP=10.9.9.99

stop_all() {
  local status=$?
  stop_pid vip.pid
  stop_pid server.pid
  return $status
}
trap 'stop_all; end_lab' EXIT
start_etcd() {
  $ETCD_CMD --enable-v2 --data-dir=data --{listen,advertise}-client-urls="$ETCD_URL" >>etcd.log 2>&1 &
  echo $! >server.pid
  curl -sf --retry 60 --retry-delay 1 --retry-all-errors "$ETCD_URL/health" >/dev/null || exit 1
}
key() { curl -sf -m 10 "$ETCD_URL/v2/keys$KEY" "$@" >/dev/null || exit 1; }
leader_is() { key -X PUT -d "value=$1" -d ttl=300; }
has_vip() { ip -o addr show dev vth0 | grep -qF $VIP; }
no_vip() { ! has_vip; }
saw_no_key() { grep -q 'Key not found' vip.log && no_vip; }

ip link add vth0 type veth peer name vth1 && ip addr add 10.9.9.1/24 dev vth0 || exit 1
ip link set vth0 up
ip link set vth1 up
start_etcd
vip-manager --interface vth0 --ip $VIP --netmask 24 --trigger-key "$KEY" --trigger-value me \
  --dcs-type etcd --dcs-endpoints "$ETCD_URL" --interval 1000 >vip.log 2>&1 &
echo $! >vip.pid

wait_for 20 "no key: no address" saw_no_key
leader_is me; wait_for 20 "the key names this node" has_vip
leader_is other; wait_for 20 "the key names another node" no_vip
leader_is me; wait_for 20 "this node again" has_vip
key -X DELETE; wait_for 20 "the key is deleted" no_vip
leader_is me; wait_for 20 "the key is back" has_vip
stop_pid server.pid; wait_for 20 "etcd is down" no_vip
start_etcd; wait_for 20 "etcd is back with the key" has_vip
