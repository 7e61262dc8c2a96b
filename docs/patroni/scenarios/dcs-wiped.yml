description: >
  Passes as shipped. etcd is replaced by an empty cluster with a new cluster token. The nodes still
  have their data and a copy of the dynamic configuration, from which Patroni writes its keys again.
  After "wipe-dcs same-token", Patroni 4.1 rejects etcd until it is restarted.
lab:
  nodes: 2
steps:
  - wipe-dcs
  - wait 10s
expect:
  - no-lost-writes
  - one-primary
  - replicas-rejoin
