description: >
  Fails as shipped. A primary that cannot renew its leader key must assume that another node is
  being promoted, and demotes itself. An outage of etcd thus makes a healthy database read-only.
  Compare dcs-outage-failsafe.
lab:
  nodes: 2
steps:
  - dcs-outage for 25s
expect:
  - no-lost-writes
  - one-primary
  - unavailable-at-most 5s # fails
  - stall-at-most 5s # fails
  - replicas-rejoin
