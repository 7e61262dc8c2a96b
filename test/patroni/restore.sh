#!/bin/bash
# Restores etcd under Patroni, as docs/operating/recovery.md says, from a backup that names the former leader.
# TOKEN=etcd-cluster keeps the cluster ID, which fails with Patroni 4.1.
. "$(dirname "$0")/env.sh"
begin_lab

: "${TOKEN:=restored-$(date +%s)}"
PEER=http://127.0.0.1:$ETCD_PEER_PORT
tool() { $(command_of "$1") "${@:2}"; }
ctl() { tool etcdctl --endpoints="$ETCD_URL" "$@"; }
term() { ctl endpoint status -w json | grep -o '"raftTerm":[0-9]*' | cut -d: -f2; }
holds_key() { [ "$(ctl get "/service/$SCOPE/leader" --print-value-only)" = "pg$1" ]; }
has_rows() { [ "$(pg "$1" 'select count(*) from t')" = "$2" ]; }

# Each start is an election, so the term is above the one that a restore begins with.
for _ in 1 2 3; do lab etcd-start && lab etcd-stop TERM; done
lab up || exit 1
find_leader
check "a backup is saved" ctl snapshot save "$LAB/backup.db"

log "---- switchover after the backup"
check "a table is created" pg "$L" 'create table t (n int)'
wait_for 60 "pg$R has the table" has_rows "$R" 0
wait_for 60 "the switchover is accepted" lab ctl switchover --candidate "pg$R" --force
wait_for 60 "pg$R is the leader" is_leader "$R"
find_leader
OLD_TERM=$(term)

log "---- restore"
lab patroni-stop "$R"
check "a row is written that only pg$L has" pg "$L" 'insert into t values (1)'
lab etcd-stop KILL
wait_for 90 "pg$L has demoted itself" no_leader
: >"$LAB/patroni$L.log"
mv "$LAB/etcd" "$LAB/etcd.before"
check "the backup is restored" tool etcdutl snapshot restore "$LAB/backup.db" --name lab0 \
  --data-dir "$LAB/etcd" --initial-cluster "lab0=$PEER" --initial-advertise-peer-urls "$PEER" \
  --initial-cluster-token "$TOKEN"
lab etcd-start
check "the term is below $OLD_TERM" [ "$(term)" -lt "$OLD_TERM" ]
check "the leader key names the former leader" holds_key "$R"
wait_for 60 "pg$L has read it" grep "Lock owner: pg$R" "$LAB/patroni$L.log"
check "the leader key is deleted" ctl del "/service/$SCOPE/leader"
wait_for 90 "pg$L holds the leader key" holds_key "$L" || exit 1
wait_for 60 "pg$L accepts writes" pg "$L" 'insert into t values (2)'
lab patroni-start "$R"
wait_for 90 "pg$R is a replica" is_replica "$R"
wait_for 60 "pg$R has both rows" has_rows "$R" 2
stays $((2 * LOOP_WAIT)) "$L"
