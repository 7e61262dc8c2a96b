description: >
  Passes as shipped. The only replica is several megabytes behind when the primary dies, which is
  more than maximum_lag_on_failover. Patroni does not promote it, so nothing is lost, and nothing
  can be written until the primary is back. With a higher limit, both expectations fail.
lab:
  nodes: 2
steps:
  - throttle-wal 50kB pg2
  - load 100 10kB for 15s
  - wait 15s
  - node-crash pg1
  - wait 1m
  - heal
expect:
  - no-lost-writes
  - same-leader
