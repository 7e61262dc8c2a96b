#!/bin/bash
# Patroni (two PostgreSQL nodes) on three members with --client-cert-auth, RBAC and
# --ext-gateway-cert-auth. Patroni has no etcd password: its certificate names the user. It fails
# over, and a third node whose user lacks the role is refused.
export ETCD_TLS=1 ETCD_AUTH= SCOPE=lab
. "$(dirname "$0")/env.sh"
begin_lab
BASE_PORT=44000
MEMBERS='0 1 2'
TLS=$LAB/tls
client() { echo "127.0.0.1:$((BASE_PORT + 10 * $1))"; }
peer() { echo "http://127.0.0.1:$((BASE_PORT + 10 * $1 + 1))"; }
export LAB_HOSTS="'$(client 0)', '$(client 1)', '$(client 2)'"

start_member() (
  setsid $ETCD_CMD --name "m$1" --data-dir "$LAB/etcd-$1" \
    --listen-client-urls "https://$(client "$1")" --advertise-client-urls "https://$(client "$1")" \
    --listen-peer-urls "$(peer "$1")" --initial-advertise-peer-urls "$(peer "$1")" \
    --initial-cluster "m0=$(peer 0),m1=$(peer 1),m2=$(peer 2)" \
    --cert-file "$TLS/server.crt" --key-file "$TLS/server.key" --trusted-ca-file "$TLS/ca.crt" \
    --client-cert-auth --ext-gateway-cert-auth --ext-audit-log-path "$LAB/audit-$1.json" \
    $ETCD_EXTRA >>"$LAB/etcd-$1.log" 2>&1 </dev/null &
  echo $! >"$LAB/etcd-$1.pid"
)
# curl_as USER MEMBER PATH ARGS...
curl_as() {
  curl -sf -m 5 --cacert "$TLS/ca.crt" --cert "$TLS/$1.crt" --key "$TLS/$1.key" \
    "https://$(client "$2")$3" "${@:4}"
}
root_ctl() {
  $ETCDCTL --endpoints="$(client 0),$(client 1),$(client 2)" --command-timeout=10s \
    --cacert="$TLS/ca.crt" --cert="$TLS/root.crt" --key="$TLS/root.key" "$@"
}
# audited USER METHOD CODE: some member's audit log has such a call.
audited() {
  cat "$LAB"/audit-?.json | grep "\"user\":\"$1\"" | grep "/$2\"" | grep -q "\"code\":\"$3\""
}
is_registered() { root_ctl get "/service/$SCOPE/members/pg$1" --keys-only | grep -q .; }
has_row() { [ "$(pg "$1" "select count(*) from t where i = $2")" -ge 1 ]; }
not() { ! "$@"; }

log "---- three members, and users without passwords"
lab certificates root patroni outsider || exit 1
for i in $MEMBERS; do start_member "$i"; done
for i in $MEMBERS; do wait_for 60 "m$i is healthy" curl_as root "$i" /health || exit 1; done
for user in root patroni outsider; do check "add $user" root_ctl user add $user --no-password; done
check "add the role" root_ctl role add patroni
check "permit it" root_ctl role grant-permission patroni readwrite --prefix /service/
check "grant it" root_ctl user grant-role patroni patroni
check "enable authentication" root_ctl auth enable

log "---- bootstrap"
export CLIENT_CERT=patroni
for n in $NODES; do lab patroni-start "$n"; done
find_leader
for n in $NODES; do
  check "pg$n has no etcd user or password" /usr/bin/python3 -c 'import sys, yaml
assert sorted(yaml.safe_load(open(sys.argv[1]))["etcd3"]) == ["cacert", "cert", "hosts", "key", "protocol"]' \
    "$LAB/patroni$n.yml"
done
wait_for 15 "pg$L accepts writes" pg "$L" 'create table t(i int); insert into t values (1)'
wait_for 30 "the replica has the row" has_row "$R" 1
for method in MemberList Range Txn Watch LeaseKeepAlive; do
  wait_for 15 "the audit log has $method by the user patroni" audited patroni $method OK
done

log "---- the certificate of a user without the role"
CLIENT_CERT=outsider lab patroni-start 2
wait_for 60 "etcd refuses pg2" audited outsider Range PERMISSION_DENIED
wait_for 30 "pg2 logs the refusal" grep -q 'Username or password not set' "$LAB/patroni2.log"
check "pg2 is not a member" not is_registered 2
check "pg$R is one" is_registered "$R"
lab patroni-stop 2

log "---- roles change while Patroni writes"
TIMELINE=$(timeline "$L")
# One curl sends them all on one connection, so that a change is nearly always in flight.
churn() {
  local urls=() until=$((SECONDS + 2 * LOOP_WAIT))
  for _ in $(seq 100); do
    urls+=("https://$(client 0)/v3/auth/role/delete" "https://$(client 0)/v3/auth/role/add")
  done
  while [ $SECONDS -lt $until ]; do
    curl_as root 0 /v3/auth/role/add "${urls[@]}" -d '{"name": "other", "role": "other"}'
  done
}
churn >/dev/null & CHURN=$!
check "change the configuration" lab ctl edit-config --force -q -s postgresql.parameters.work_mem=7MB
wait $CHURN
check "roles were changed" audited root RoleDelete OK
for n in $NODES; do wait_for 20 "pg$n has the setting" setting_is "$n" 7MB; done
check "no node wanted a password" not grep -q 'Username or password not set' "$LAB"/patroni[01].log

log "---- the etcd leader is killed"
E=$(root_ctl endpoint status -w json | leader_index $BASE_PORT)
check "m$E is killed" kill -KILL "$(cat "$LAB/etcd-$E.pid")"
stays $((TTL + LOOP_WAIT)) "$L"
check "the timeline is unchanged" timeline_is "$L" "$TIMELINE"
start_member "$E"

log "---- the primary is killed and its lease expires"
check "pg$L is killed" kill -KILL "$(cat "$LAB/patroni$L.pid")" "$(head -n 1 "$LAB/pg$L/postmaster.pid")"
wait_for $((TTL + LOOP_WAIT + 25)) "pg$R leads" is_leader "$R"
wait_for 15 "pg$R accepts writes" pg "$R" 'insert into t values (2)'
lab patroni-start "$L"
wait_for 90 "pg$L follows and has the new row" has_row "$L" 2
check "Patroni never logged in with a password" not grep -q /Authenticate "$LAB"/audit-?.json
