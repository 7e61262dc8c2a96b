description: >
  Passes as shipped. A planned switchover shuts the primary down cleanly and lets the replica catch
  up before it is promoted, so nothing is lost even with asynchronous replication. Writes pause
  meanwhile.
lab:
  nodes: 2
  config:
    bootstrap:
      dcs: { loop_wait: 2, retry_timeout: 20, ttl: 60 }
steps:
  - switchover
expect:
  - no-lost-writes
  - one-primary
  - new-leader
  - replicas-rejoin
