description: >
  Passes as shipped. With failsafe_mode, a primary that has lost etcd stays writable as long as
  every other node confirms it over Patroni's REST API. Compare dcs-outage. With a watchdog, it
  also needs a ttl of loop_wait + 3 * retry_timeout + 7, which "lab patroni check" tests.
lab:
  nodes: 2
  config:
    bootstrap:
      dcs: { failsafe_mode: true }
steps:
  - dcs-outage for 25s
expect:
  - no-lost-writes
  - one-primary
  - unavailable-at-most 5s
  - stall-at-most 5s
  - replicas-rejoin
