# The image of the PostgreSQL nodes in compose.yaml, which also provides lab.yml.
FROM docker.io/library/postgres:17-bookworm
RUN apt-get update && apt-get install -y --no-install-recommends patroni python3-etcd
USER postgres
ENTRYPOINT ["patroni", "/etc/patroni/lab.yml"]
