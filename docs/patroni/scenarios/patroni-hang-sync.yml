description: >
  Passes as shipped. With synchronous_mode, the old primary's commits hang once its standby is
  promoted. The node is then reset instead of woken, because Patroni 3.0.2 can take the leader key
  back on waking. Compare patroni-hang.
lab:
  nodes: 2
  config:
    bootstrap:
      dcs: { synchronous_mode: true }
steps:
  - patroni-hang pg1
  - until new-leader
  - wait 5s
  - kill pg1
  - start pg1
expect:
  - no-lost-writes
  - one-primary
