#!/bin/bash
# ctl.sh up | down | certificates [USER...] | etcd-start | etcd-stop [SIGNAL] | patroni-start N | patroni-stop N | ctl ARGS...
# Starts and stops the processes of a Patroni lab whose work directory is LAB.
. "$(dirname "$0")/env.sh"
: "${LAB:?must name a directory that the user postgres owns}"
AS_POSTGRES=(setpriv --reuid=postgres --regid=postgres --init-groups env -C "$LAB" "HOME=$LAB"
  "PATH=$PG_BIN:/usr/sbin:/usr/bin:/sbin:/bin" LANG=C.UTF-8 PYTHONUNBUFFERED=1)

# The client certificate has no CN: with authentication on, etcd's gateway refuses those that do.
# Each argument is a user, who gets a certificate with that CN.
make_certificates() (
  mkdir "$LAB/tls" && cd "$LAB/tls" || exit
  openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=lab-ca -keyout ca.key -out ca.crt \
    -addext keyUsage=critical,keyCertSign,cRLSign
  printf 'subjectAltName=IP:127.0.0.1,DNS:localhost\nextendedKeyUsage=serverAuth,clientAuth\n' >ext
  for name in server client "$@"; do
    case $name in server | client) subject=/O=lab-$name ;; *) subject=/CN=$name ;; esac
    openssl req -newkey rsa:2048 -nodes -subj "$subject" -keyout $name.key -out $name.csr
    openssl x509 -req -in $name.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 30 \
      -extfile ext -out $name.crt
  done
  chown -R postgres:postgres .
)

etcd_start() {
  local peer=http://127.0.0.1:$ETCD_PEER_PORT tls=$LAB/tls
  setsid $ETCD_CMD --name lab0 --data-dir "$LAB/etcd" --initial-cluster "lab0=$peer" \
    --listen-client-urls "$ETCD_URL" --advertise-client-urls "$ETCD_URL" \
    --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" \
    ${ETCD_TLS:+--cert-file=$tls/server.crt --key-file=$tls/server.key} \
    ${ETCD_TLS:+--trusted-ca-file=$tls/ca.crt --client-cert-auth} \
    $ETCD_EXTRA >>"$LAB/etcd.log" 2>&1 </dev/null &
  echo $! >"$LAB/etcd.pid"
  wait_for 30 "etcd is healthy" curl -sf -m 2 "$ETCD_URL/health" \
    ${ETCD_TLS:+--cacert $tls/ca.crt --cert $tls/client.crt --key $tls/client.key}
}

enable_auth() {
  local user=${ETCD_AUTH%%:*}
  member_ctl user add root:rootpw
  member_ctl role add root
  member_ctl user grant-role root root
  if [ "$user" != root ]; then
    member_ctl user add "$ETCD_AUTH"
    member_ctl role add patroni
    member_ctl role grant-permission patroni readwrite --prefix /service/
    member_ctl user grant-role "$user" patroni
  fi
  member_ctl auth enable
}

patroni_conf() { # patroni_conf N
  local n=$1 u=${ETCD_AUTH%%:*} p=${ETCD_AUTH#*:}
  cat <<YML
scope: $SCOPE
namespace: /service/
name: pg$n
log: {level: INFO, format: '%(asctime)s %(levelname)s: %(message)s'}
restapi: {listen: "127.0.0.1:$((REST_PORT0+n))", connect_address: "127.0.0.1:$((REST_PORT0+n))"}
$DCS_SECTION:
  hosts: [${LAB_HOSTS:-"127.0.0.1:$ETCD_PORT"}]
$( [ -n "$ETCD_TLS" ] && printf '  protocol: https\n  cacert: %s\n  cert: %s\n  key: %s\n' $LAB/tls/ca.crt $LAB/tls/$CLIENT_CERT.crt $LAB/tls/$CLIENT_CERT.key )
$( [ -n "$ETCD_AUTH" ] && printf '  username: %s\n  password: %s\n' "$u" "$p" )
bootstrap:
  dcs: {ttl: $TTL, loop_wait: $LOOP_WAIT, retry_timeout: $RETRY_TIMEOUT, maximum_lag_on_failover: 1048576, failsafe_mode: $FAILSAFE,
        postgresql: {use_pg_rewind: true, use_slots: true, parameters: {max_connections: 40, wal_keep_size: 64MB, fsync: "off", full_page_writes: "on", shared_buffers: 16MB}}}
  initdb: [{encoding: UTF8}, {auth: trust}, data-checksums]
  pg_hba: [local all all trust, host all all 127.0.0.1/32 trust, host replication replicator 127.0.0.1/32 trust]
postgresql:
  listen: "127.0.0.1:$((PG_PORT0+n))"
  connect_address: "127.0.0.1:$((PG_PORT0+n))"
  data_dir: $LAB/pg$n
  bin_dir: $PG_BIN
  pgpass: $LAB/pgpass$n
  authentication: {superuser: {username: postgres, password: pw}, replication: {username: replicator, password: pw}, rewind: {username: rewind_user, password: pw}}
  parameters: {unix_socket_directories: $LAB}
YML
}

patroni_start() {
  patroni_conf "$1" >"$LAB/patroni$1.yml"
  "${AS_POSTGRES[@]}" setsid $PATRONI_CMD "$LAB/patroni$1.yml" >>"$LAB/patroni$1.log" 2>&1 </dev/null &
  echo $! >"$LAB/patroni$1.pid"
}

case "$1" in
  up)
    [ -z "$ETCD_TLS" ] || make_certificates 2>"$LAB/openssl.log" || exit
    etcd_start || exit
    [ -z "$ETCD_AUTH" ] || enable_auth || exit
    for n in $NODES; do patroni_start "$n"; done
    ;;
  down)
    for file in "$LAB"/patroni*.pid; do stop_pid "$file"; done
    for file in "$LAB"/pg*/postmaster.pid; do stop_pid "$file" INT; done
    for file in "$LAB"/etcd*.pid; do stop_pid "$file"; done
    ;;
  certificates) make_certificates "${@:2}" 2>"$LAB/openssl.log" ;;
  etcd-start) etcd_start ;;
  etcd-stop) stop_pid "$LAB/etcd.pid" "$2" ;;
  patroni-start) patroni_start "$2" ;;
  patroni-stop) stop_pid "$LAB/patroni$2.pid" ;;
  ctl) "${AS_POSTGRES[@]}" timeout 120 $PATRONICTL_CMD -c "$LAB/patroni0.yml" "${@:2}" ;;
  *) sed -n '2s/^#/usage:/p' "$0" >&2; exit 2 ;;
esac
