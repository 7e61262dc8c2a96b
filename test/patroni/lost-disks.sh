#!/bin/bash
# Patroni on three members with mutual TLS and authentication. Each member in turn is killed as the
# etcd leader, loses its disk, and is only restarted: --ext-join must replace it. Patroni must not
# demote its primary, and the members' hashes must agree. m0 logs in with a password file, and the
# others with a certificate.
export ETCD_TLS=1 ETCD_AUTH=lab:lab-password
. "$(dirname "$0")/env.sh"
begin_lab
. "$LAB_HOME/members.sh"
TLS=$LAB/tls
ENDPOINTS=https://$(client 0),https://$(client 1),https://$(client 2)
peer() { echo "https://127.0.0.1:$((BASE_PORT + 10 * $1 + 1))"; }

# Patroni's certificate has no CN: with authentication on, the gateway refuses those that do.
make_certificates() (
  mkdir "$TLS" && cd "$TLS" || exit
  openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=lab-ca -keyout ca.key -out ca.crt \
    -addext keyUsage=critical,keyCertSign
  echo subjectAltName=IP:127.0.0.1 >ext
  for pair in member:/CN=member joiner:/CN=joiner client:/O=lab; do
    name=${pair%:*}
    openssl req -newkey rsa:2048 -nodes -subj "${pair#*:}" -keyout "$name.key" -out "$name.csr"
    openssl x509 -req -in "$name.csr" -CA ca.crt -CAkey ca.key -CAcreateserial -days 30 \
      -extfile ext -out "$name.crt"
  done
  chown -R postgres:postgres .
)

JOIN=
start() (
  login="--ext-join-cert $TLS/joiner.crt --ext-join-key $TLS/joiner.key"
  [ "$1" != 0 ] || login="--ext-join-user-file $LAB/join-user"
  setsid $ETCD_CMD --name "m$1" --data-dir "$LAB/etcd-$1" \
    --listen-client-urls "https://$(client "$1")" --advertise-client-urls "https://$(client "$1")" \
    --listen-peer-urls "$(peer "$1")" --initial-advertise-peer-urls "$(peer "$1")" \
    --initial-cluster "m0=$(peer 0),m1=$(peer 1),m2=$(peer 2)" \
    --cert-file "$TLS/member.crt" --key-file "$TLS/member.key" \
    --trusted-ca-file "$TLS/ca.crt" --client-cert-auth \
    --peer-cert-file "$TLS/member.crt" --peer-key-file "$TLS/member.key" \
    --peer-trusted-ca-file "$TLS/ca.crt" --peer-client-cert-auth \
    ${JOIN:+--ext-join "$ENDPOINTS" $login} $ETCD_EXTRA >>"$LAB/etcd-$1.log" 2>&1 </dev/null &
  echo $! >"$LAB/etcd-$1.pid"
)
is_healthy() {
  curl -sf -m 2 --cacert "$TLS/ca.crt" --cert "$TLS/client.crt" --key "$TLS/client.key" \
    "https://$(client "$1")/health" | grep -q true
}
ctl() {
  $ETCDCTL --endpoints="$ENDPOINTS" --cacert="$TLS/ca.crt" --cert="$TLS/client.crt" \
    --key="$TLS/client.key" --command-timeout=20s --dial-timeout=20s "$@"
}
root_ctl() { ctl --user root:rootpw "$@"; }
id_of() { root_ctl member list | grep ", m$1," | cut -d, -f1; }
leads_etcd() { [ "$(root_ctl endpoint status -w json | leader_index $BASE_PORT)" = "$1" ]; }
has_three_voters() { [ "$(root_ctl member list | cut -d, -f2,6 | uniq -c | xargs)" = '3 started, false' ]; }
has_new_id() { local id; id=$(id_of "$1") && [ -n "$2" ] && [ -n "$id" ] && [ "$id" != "$2" ]; }
hashes_agree() {
  local revision
  revision=$(root_ctl put /hashed x -w fields | sed -n 's/^"Revision" : //p') &&
    root_ctl endpoint hashkv --rev "$revision" -w json | python3 -c 'import json, sys
hashes = [e["HashKV"]["hash"] for e in json.load(sys.stdin)]
sys.exit(len(hashes) != 3 or len(set(hashes)) != 1)'
}
has_demoted() { grep -qi 'demot' "$LAB/patroni$L.log"; }
is_undisturbed() { [ -s "$LAB/patroni$L.log" ] && ! has_demoted && timeline_is "$L" "$TIMELINE"; }
lose_disk() {
  crash "$1"
  stop_pid "$LAB/etcd-$1.pid" KILL
  rm -r "$LAB/etcd-$1" || exit 1
}

make_certificates 2>"$LAB/openssl.log" || exit 1
echo root:rootpw >"$LAB/join-user"
start_members 0 1 2
{
  ctl role add root && ctl user add root:rootpw && ctl user grant-role root root &&
    ctl user add joiner --no-password && ctl user grant-role joiner root &&
    ctl role add lab && ctl role grant-permission lab readwrite --prefix /service/ &&
    ctl user add "$ETCD_AUTH" && ctl user grant-role lab lab && ctl auth enable
} >/dev/null || exit 1
JOIN=1
for n in $NODES; do lab patroni-start "$n"; done
find_leader
TIMELINE=$(timeline "$L")

for i in 0 1 2; do
  log "---- m$i, the etcd leader, loses its disk"
  OLD=$(id_of "$i")
  leads_etcd "$i" || root_ctl move-leader "$OLD" >/dev/null
  wait_for 10 "m$i leads etcd" leads_etcd "$i"
  lose_disk "$i"
  start_members "$i"
  check "m$i has a new ID" has_new_id "$i" "$OLD"
  check "there are three voters" has_three_voters
  stays "$TTL" "$L"
  check "pg$L was not demoted" is_undisturbed
  wait_for 10 "the hashes agree" hashes_agree
  [ "$FAILS" = 0 ] || exit 1
done
lab ctl edit-config --force -q -s postgresql.parameters.work_mem=9MB >/dev/null
for n in $NODES; do wait_for 30 "pg$n learns of a changed setting" setting_is "$n" 9MB; done

log "---- two disks are lost at once, which the same check must notice"
for i in 0 1; do lose_disk "$i"; done
for i in 0 1; do start "$i"; done
wait_for $((TTL + LOOP_WAIT + 20)) "pg$L is demoted" has_demoted
for i in 0 1; do
  wait_for 20 "m$i waits for a quorum" grep -q 'no endpoint responds with a quorum' "$LAB/etcd-$i.log"
  check "m$i has created no WAL" test ! -e "$LAB/etcd-$i/member/wal"
done
