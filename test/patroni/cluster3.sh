#!/bin/bash
# Patroni with two PostgreSQL nodes on three etcd members, which are killed, restarted and lose quorum.
. "$(dirname "$0")/env.sh"
begin_lab
. "$LAB_HOME/members.sh"

start_members 0 1 2
for n in $NODES; do lab patroni-start "$n"; done
find_leader

log "---- the etcd leader is killed"
VICTIM=$(etcd_leader)
crash "$VICTIM"
stays $((TTL + LOOP_WAIT)) "$L"
start_members "$VICTIM"

log "---- an etcd follower is killed"
VICTIM=$((($(etcd_leader) + 1) % 3))
crash $VICTIM
stays $((2 * LOOP_WAIT)) "$L"
start_members $VICTIM

log "---- rolling restart"
for i in 0 1 2; do
  stop_pid "$LAB/etcd-$i.pid"
  sleep 1
  start_members $i
  sleep 2
done
stays $((2 * LOOP_WAIT)) "$L"

log "---- quorum is lost"
crash 0
crash 1
wait_for $((TTL + LOOP_WAIT + 20)) "there is no leader" no_leader
start_members 0 1
find_leader
