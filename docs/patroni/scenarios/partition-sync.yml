description: >
  Passes as shipped. With synchronous_mode, a primary that is cut off cannot acknowledge a commit,
  and cannot give up its standby without etcd. Clients wait longer and lose nothing. Compare
  partition.
lab:
  nodes: 2
  config:
    bootstrap:
      dcs: { synchronous_mode: true }
steps:
  - partition leader
  - until new-leader
  - heal
expect:
  - no-lost-writes
  - one-primary
  - new-leader
  - replicas-rejoin
