description: >
  Fails as shipped. A primary that is cut off from etcd and its replicas, but not from its clients,
  commits until Patroni demotes it. With asynchronous replication those rows exist nowhere else, and
  pg_rewind discards them when the node rejoins. Compare partition-sync.
lab:
  nodes: 2
steps:
  - partition leader
  - until new-leader
  - heal
expect:
  - no-lost-writes # fails
  - one-primary
  - new-leader
  - replicas-rejoin
