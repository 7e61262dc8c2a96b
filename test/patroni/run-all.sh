#!/bin/bash
# Patroni with two PostgreSQL nodes on one etcd member: bootstrap, switchover, failover, outages.
. "$(dirname "$0")/env.sh"
begin_lab

is_streaming() { [ "$(pg "$L" 'select count(*) from pg_stat_replication')" -ge 1 ]; }
has_row() { [ "$(pg "$1" "select count(distinct i) from t where i <= $2")" = "$2" ]; }
in_recovery() { [ "$(pg "$1" 'select pg_is_in_recovery()')" = t ]; }
is_synchronous() { [ "$(code "$1" /synchronous)" = 200 ]; }
sync_state_is() { [ "$(pg "$L" 'select sync_state from pg_stat_replication')" = "$1" ]; }
insert() { pg "$L" "set statement_timeout = 3000; insert into t values ($1)"; }
postmaster() { head -n 1 "$LAB/pg$1/postmaster.pid"; }
configure() { check "set $1" lab ctl edit-config --force -q -s "$1"; }
root_ctl() { member_ctl ${ETCD_AUTH:+--user root:rootpw} "$@"; }
has_applied() { grep -Eq "\"ttl\": ?$2\b" "$LAB/pg$1/patroni.dynamic.json"; }
# set_timing TTL RETRY_TIMEOUT
set_timing() {
  check "set ttl=$1" lab ctl edit-config --force -q -s "ttl=$1" -s "retry_timeout=$2"
  for n in $NODES; do wait_for 30 "pg$n has ttl=$1" has_applied "$n" "$1"; done
  # Patroni moves its keys to a lease with the new TTL in its next cycle.
  sleep $((LOOP_WAIT + 1))
}
# replica_takes_over SECONDS
replica_takes_over() {
  wait_for "$1" "pg$R leads" is_leader "$R"
  L=$R R=$((1 - R))
}
replica_follows() {
  wait_for 90 "pg$R follows" is_replica "$R"
  wait_for 60 "replication streams" is_streaming
}

log "---- bootstrap"
lab up || exit 1
find_leader
replica_follows
pg "$L" 'create table t(i int); insert into t values (1)'
wait_for 10 "the replica has the row" has_row "$R" 1

log "---- dynamic configuration reaches both nodes"
configure postgresql.parameters.work_mem=7MB
for n in $NODES; do wait_for 15 "pg$n has the setting" setting_is "$n" 7MB; done
check pause lab ctl pause --wait
check resume lab ctl resume --wait

log "---- switchover"
lab ctl switchover "$SCOPE" --candidate "pg$R" --force
replica_takes_over 20
replica_follows
# Patroni reports a primary just before its promotion has finished.
wait_for 15 "pg$L accepts writes" insert 2
wait_for 10 "the replica has both rows" has_row "$R" 2

log "---- etcd is down for less than retry_timeout: no demotion"
# On a busy machine, a restart of etcd alone can take longer than the lab's usual retry_timeout.
set_timing 90 40
TIMELINE=$(timeline "$L")
lab etcd-stop TERM
sleep $((LOOP_WAIT + 1))
check "etcd restarts" lab etcd-start
sleep $((2 * LOOP_WAIT))
wait_for 20 "pg$L still leads" is_leader "$L"
check "the timeline is unchanged" timeline_is "$L" "$TIMELINE"

log "---- etcd is killed and restarted"
lab etcd-stop KILL
check "etcd restarts" lab etcd-start
sleep $((2 * LOOP_WAIT))
wait_for 20 "pg$L still leads" is_leader "$L"
check "the timeline is unchanged" timeline_is "$L" "$TIMELINE"
set_timing "$TTL" "$RETRY_TIMEOUT"

log "---- the leader stops and deletes its key"
lab patroni-stop "$L"
replica_takes_over 15
lab patroni-start "$R"
replica_follows

log "---- the leader is killed and its lease expires"
kill -KILL "$(cat "$LAB/patroni$L.pid")" "$(postmaster "$L")"
replica_takes_over $((TTL + LOOP_WAIT + 25))
wait_for 15 "pg$L accepts writes" insert 3
lab patroni-start "$R"
replica_follows
wait_for 60 "pg$R has all rows after pg_rewind" has_row "$R" 3

log "---- only the leader's PostgreSQL is killed"
KILLED=$(postmaster "$L")
kill -KILL "$KILLED"
restarted() { [ "$(postmaster "$L")" != "$KILLED" ] && is_leader "$L" && insert 4; }
wait_for 60 "pg$L restarts in place" restarted
replica_follows
sleep "$LOOP_WAIT"

log "---- etcd is down for longer than the TTL"
lab etcd-stop TERM
if [ "$FAILSAFE" = true ]; then
  sleep $((TTL + LOOP_WAIT))
  wait_for 5 "pg$L still leads in failsafe mode" is_leader "$L"
else
  wait_for $((TTL + LOOP_WAIT + 20)) "there is no leader" no_leader
  wait_for 30 "pg$L is in recovery" in_recovery "$L"
fi
check "etcd restarts" lab etcd-start
find_leader

log "---- synchronous mode"
configure synchronous_mode=true
wait_for 40 "replication is synchronous" sync_state_is sync
wait_for 40 "pg$R is the synchronous standby" is_synchronous "$R"
lab ctl switchover "$SCOPE" --candidate "pg$R" --force
replica_takes_over 20
wait_for 60 "pg$R is the synchronous standby" is_synchronous "$R"
configure synchronous_mode=false
wait_for 40 "replication is asynchronous" sync_state_is async

if [ "$DCS_SECTION" = etcd3 ]; then
  log "---- the leader's lease is revoked"
  lease() {
    root_ctl get "/service/$SCOPE/leader" -w json |
      python3 -c 'import json, sys; print("%x" % json.load(sys.stdin)["kvs"][0]["lease"])'
  }
  has_new_lease() { local id; id=$(lease) && [ "$id" != "$REVOKED" ]; }
  REVOKED=$(lease)
  check "the lease is revoked" root_ctl lease revoke "$REVOKED"
  wait_for 30 "the leader key has a new lease" has_new_lease
else
  log "---- the leader key is deleted: the v2 API has no leases"
  KEY=$ETCD_URL/v2/keys/service/$SCOPE/leader
  check "the key is deleted" curl -sf -m 5 -X DELETE "$KEY"
  wait_for 30 "the key is back" curl -sf -m 5 "$KEY"
fi
# Either node may win, and the old leader reports itself as such until its next cycle.
has_settled() { has_leader && is_replica "$R" && is_streaming; }
wait_for 120 "one node leads and the other streams from it" has_settled
