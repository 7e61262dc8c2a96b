#!/bin/bash
# Patroni's README quick start: `etcd --enable-v2` and the example files that its package ships,
# which have an `etcd:` section, up to a failover after the leader's key has expired.
PG_PORT0=5432 REST_PORT0=8008
. "$(dirname "$0")/env.sh"
begin_lab
cd "$LAB" || exit 1

stop_all() {
  local status=$? file
  for file in node{0,1}.pid data/*/postmaster.pid server.pid; do stop_pid "$file"; done
  return $status
}
trap 'stop_all; end_lab' EXIT
start_etcd() {
  $ETCD_CMD --data-dir=etcd-data "$@" >>etcd.log 2>&1 &
  echo $! >server.pid
}
start_patroni() {
  zcat -f /usr/share/doc/patroni/examples/postgres"$1".yml* >"postgres$1.yml" || exit 1
  PATH=$PG_BIN:$PATH PATRONI_POSTGRESQL_PGPASS=$LAB/pgpass$1 \
    setpriv --reuid postgres --regid postgres --init-groups \
    $PATRONI_CMD "postgres$1.yml" >"patroni$1.log" 2>&1 &
  echo $! >"node$1.pid"
}

start_etcd
start_patroni 0
wait_for 60 "without the flag, Patroni's log names it" grep -q -- '--enable-v2.*etcd3:' patroni0.log
check "the server logs it once" [ "$(grep -c -- '--enable-v2.*etcd3:' etcd.log)" = 1 ]
stop_pid server.pid

start_etcd --enable-v2=true
wait_for 120 "postgresql0 leads" is_leader 0 || exit 1
start_patroni 1
wait_for 120 "postgresql1 is a replica" is_replica 1 || exit 1
check "the leader takes a write" pg 0 'create table t (i int)'
wait_for 60 "the replica has it" pg 1 'select * from t'

stop_pid node0.pid KILL
stop_pid data/postgresql0/postmaster.pid QUIT
wait_for 90 "postgresql1 takes over" is_leader 1
wait_for 30 "it takes a write" pg 1 'insert into t values (1)'
