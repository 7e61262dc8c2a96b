#!/usr/bin/env bash
# Starts Go's etcd, adds etcd-node as a learner, promotes it, and reads and writes through it.
# Run it with `npm test`, which puts etcd-node and etcdctl on the PATH.
set -euo pipefail

# Four ports on loopback: clients and peers of Go's etcd, then of etcd-node.
read -ra ports <<<"${PORTS:-12379 12380 22379 22380}"
go_client=http://127.0.0.1:${ports[0]} go_peer=http://127.0.0.1:${ports[1]}
node_client=http://127.0.0.1:${ports[2]} node_peer=http://127.0.0.1:${ports[3]}

data=$(mktemp -d)
finish() {
  [ $? = 0 ] || tail -n 20 "$data"/*.log >&2
  for pid in $(jobs -pr); do kill "$pid" && wait "$pid" || true; done
  rm -r "$data"
}
trap finish EXIT

# Repeats a command for up to a minute, while the members are running. Each attempt waits for the server.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >"$data/etcdctl.log" 2>&1; do
    ((SECONDS < deadline)) && kill -0 "$!" || return 1
  done
}

# The existing cluster.
etcd --name go --data-dir "$data/go" --initial-cluster "go=$go_peer" \
  --listen-client-urls "$go_client" --advertise-client-urls "$go_client" \
  --listen-peer-urls "$go_peer" --initial-advertise-peer-urls "$go_peer" 2>"$data/go.log" &
export ETCDCTL_ENDPOINTS=$go_client
eventually etcdctl put greeting 'from Go'

# A learner has no vote, so the cluster keeps its quorum while the new member catches up.
id=$(etcdctl member add node --learner --peer-urls "$node_peer" | awk '/^Member/ { print $2 }')
etcd-node --name node --data-dir "$data/node" \
  --initial-cluster "go=$go_peer,node=$node_peer" --initial-cluster-state existing \
  --listen-client-urls "$node_client" --advertise-client-urls "$node_client" \
  --listen-peer-urls "$node_peer" --initial-advertise-peer-urls "$node_peer" 2>"$data/node.log" &
eventually etcdctl member promote "$id"

export ETCDCTL_ENDPOINTS=$node_client
eventually etcdctl put reply 'from Node'
echo "etcd-node reads: $(etcdctl get greeting --print-value-only)"
export ETCDCTL_ENDPOINTS=$go_client
echo "Go's etcd reads: $(etcdctl get reply --print-value-only)"
etcdctl member list -w table
