# Three PostgreSQL nodes under Patroni on three etcd members, each in a container. In this directory:
#
#   docker compose up --build --detach
#   docker compose exec pg1 patronictl list
#   docker compose kill pg1       if pg1 is the leader, a replica takes over
#   docker compose start pg1      it rejoins as a replica
#   docker compose up --detach --force-recreate etcd2    it loses its data, and replaces itself
#   docker compose --profile five up --detach            two more members join
#   docker compose --profile five down
#
# Connect to the current leader:
#   docker compose exec pg2 psql \
#     'postgres://postgres:postgres@pg1,pg2,pg3/postgres?target_session_attrs=read-write'
#
# Removing the containers deletes the data. This needs Compose 2.23.1 or later, and a clone of the
# repository, whose Dockerfile builds the etcd image. The Dockerfile beside this file builds the
# nodes' image. Neither needs BuildKit.
name: patroni-lab

services:
  # etcd's flags as environment variables. Members differ only in name and addresses.
  etcd1: &etcd
    build: ../..
    environment: &member
      ETCD_NAME: etcd1
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
      ETCD_INITIAL_CLUSTER_TOKEN: lab
      # Those three found the cluster if all of them are empty. Otherwise an empty member joins it.
      ETCD_EXT_JOIN: http://etcd1:2379,http://etcd2:2379,http://etcd3:2379
      ETCD_EXT_JOIN_MAY_FOUND: "true"
      ETCD_AUTO_COMPACTION_RETENTION: 1h
  etcd2:
    <<: *etcd
    environment:
      <<: *member
      ETCD_NAME: etcd2
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
  etcd3:
    <<: *etcd
    environment:
      <<: *member
      ETCD_NAME: etcd3
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
  etcd4:
    <<: *etcd
    profiles: [five]
    environment:
      <<: *member
      ETCD_NAME: etcd4
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd4:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd4:2380
  etcd5:
    <<: *etcd
    profiles: [five]
    environment:
      <<: *member
      ETCD_NAME: etcd5
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd5:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd5:2380

  # Patroni runs PostgreSQL. The variables add each node's own settings to the file below.
  pg1: &postgres
    build: .
    configs:
      - source: patroni
        target: /etc/patroni/lab.yml
    # Time for PostgreSQL's shutdown checkpoint.
    stop_grace_period: 1m
    environment: &node
      PATRONI_NAME: pg1
      PATRONI_RESTAPI_CONNECT_ADDRESS: pg1:8008
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: pg1:5432
      PATRONICTL_CONFIG_FILE: /etc/patroni/lab.yml
  pg2:
    <<: *postgres
    environment:
      <<: *node
      PATRONI_NAME: pg2
      PATRONI_RESTAPI_CONNECT_ADDRESS: pg2:8008
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: pg2:5432
  pg3:
    <<: *postgres
    environment:
      <<: *node
      PATRONI_NAME: pg3
      PATRONI_RESTAPI_CONNECT_ADDRESS: pg3:8008
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: pg3:5432

configs:
  patroni:
    content: |
      scope: lab
      restapi: {listen: "0.0.0.0:8008"}
      etcd3: {hosts: ["etcd1:2379", "etcd2:2379", "etcd3:2379"]}
      bootstrap:
        # Kept in etcd from the first start on: patronictl edit-config changes it.
        dcs:
          # A failover takes as long as ttl, at least loop_wait + 2 * retry_timeout.
          ttl: 20
          loop_wait: 5
          retry_timeout: 5
          # The primary outlasts an outage of etcd. With a watchdog, this needs a ttl of 27.
          failsafe_mode: true
          postgresql: {use_pg_rewind: true, use_slots: true}
        initdb: [{encoding: UTF8}, no-locale, data-checksums]
      postgresql:
        listen: "0.0.0.0:5432"
        data_dir: /var/lib/postgresql/lab
        authentication:
          superuser: {username: postgres, password: postgres}
          replication: {username: replicator, password: postgres}
        # Only containers of this file reach the nodes.
        pg_hba:
          - local all all trust
          - host all all all scram-sha-256
          - host replication replicator all scram-sha-256
