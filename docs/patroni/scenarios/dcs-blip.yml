description: >
  Passes as shipped. Patroni retries a request to etcd for retry_timeout before it demotes the
  primary, so clients do not notice an outage that is well below that.
lab:
  nodes: 2
  config:
    bootstrap:
      dcs: { loop_wait: 2, retry_timeout: 14, ttl: 30 }
steps:
  - cut all for 4s
  - wait 15s
expect:
  - no-lost-writes
  - one-primary
  - unavailable-at-most 5s
  - same-leader
