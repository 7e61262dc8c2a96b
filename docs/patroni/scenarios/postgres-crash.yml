description: >
  Passes as shipped. When only PostgreSQL crashes, Patroni keeps the leader key and restarts it in
  place. There is no failover unless recovery takes longer than primary_start_timeout, 300 s by
  default.
lab:
  nodes: 2
  config:
    bootstrap:
      dcs: { loop_wait: 2, retry_timeout: 20, ttl: 60 }
steps:
  - postgres-crash leader
  - until healthy
expect:
  - no-lost-writes
  - one-primary
  - same-leader
  - replicas-rejoin
