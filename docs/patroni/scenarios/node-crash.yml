description: >
  Passes as shipped. The primary's machine dies while its replication lags. Nothing releases its
  leader key, so writes stop until the key expires: ttl, 20 s here, sets the recovery time. Commits
  wait for the synchronous standby, and only that standby may take over.
lab:
  config:
    bootstrap:
      dcs: { synchronous_mode: true }
steps:
  - node-crash pg1
  - until new-leader
  - start pg1
expect:
  - no-lost-writes
  - one-primary
  - unavailable-at-most 45s
  - new-leader
  - replicas-rejoin
