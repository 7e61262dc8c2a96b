description: A partition of the primary must not lose a commit
lab:
  nodes: 2
  config: patroni.yml
steps:
  - partition leader
  - until new-leader
  - heal
expect:
  - no-lost-writes
  - one-primary
  - replicas-rejoin
