# A single member that listens on loopback. Each key is a flag name; see etcd --help.
# With this file, other flags, ETCD_ variables and /etc/default/etcd have no effect.

name: default
data-dir: /var/lib/etcd/default.etcd

# Client and peer URLs. Use https for any address other than loopback.
listen-client-urls: http://127.0.0.1:2379
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380
initial-advertise-peer-urls: http://127.0.0.1:2380

# Bootstrap settings, read only at the first start.
initial-cluster: default=http://127.0.0.1:2380
initial-cluster-token: etcd-cluster
initial-cluster-state: new

# The JSON API, which Patroni uses. With a file, etcd 3.4 serves it only if this is set.
enable-grpc-gateway: true

# Storage quota and history retention.
quota-backend-bytes: 2147483648
auto-compaction-mode: periodic
auto-compaction-retention: "24h"

# Metrics and health without a certificate, for example for Prometheus:
# listen-metrics-urls: http://127.0.0.1:2381

# TLS. With a trusted CA, clients and peers must present a certificate.
# client-transport-security:
#   cert-file: /etc/etcd/server.crt
#   key-file: /etc/etcd/server.key
#   trusted-ca-file: /etc/etcd/ca.crt
# peer-transport-security:
#   cert-file: /etc/etcd/server.crt
#   key-file: /etc/etcd/server.key
#   trusted-ca-file: /etc/etcd/ca.crt

log-level: info
log-outputs: [default]
