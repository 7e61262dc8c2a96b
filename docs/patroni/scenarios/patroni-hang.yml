description: >
  Fails as shipped. Patroni hangs while its PostgreSQL runs on. The leader key expires and a replica
  is promoted, but without a watchdog nothing stops the old primary. Both take writes, and one loses
  them when Patroni wakes. Compare patroni-hang-sync.
lab:
  nodes: 2
steps:
  - patroni-hang leader
  - until new-leader
  - wait 5s
  - heal
expect:
  - no-lost-writes # fails
  - one-primary # fails
