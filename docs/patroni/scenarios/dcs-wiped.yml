description: >
  Passes as shipped. etcd is replaced by an empty cluster. The nodes still have their data and a
  copy of the dynamic configuration, from which Patroni writes its keys again.
lab:
  nodes: 2
steps:
  - wipe-dcs
  - wait 10s
expect:
  - no-lost-writes
  - one-primary
  - replicas-rejoin
