description: >
  Fails as shipped. A client cancels a commit that waits for the synchronous standby. PostgreSQL has
  already committed locally, so it reports success with a warning, and the failover loses that row.
  No setting prevents this: the application must treat the warning as an unknown outcome.
lab:
  nodes: 2
  config:
    bootstrap:
      dcs: { synchronous_mode: true }
steps:
  - node-crash leader
  - until new-leader
  - heal
expect:
  - no-lost-writes
  - no-lost-writes for reconnecting
  - no-lost-writes for cancelling # fails
