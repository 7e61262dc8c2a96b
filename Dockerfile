# A replacement for etcd's official image; see docs/operating/containers.md.
#   docker build -t etcd-node .

# Any image with Node.js, npm, glibc and a shell.
ARG BASE=docker.io/library/node:26-slim

FROM ${BASE} AS build
USER 0
WORKDIR /src
COPY package.json package-lock.json ./
RUN npm ci --include=dev --ignore-scripts --no-audit --no-fund
COPY . .
RUN npm run build && node scripts/package.mjs --stage /stage

FROM ${BASE}
# 0 runs as root, like the official image, for mounts that only root may use.
ARG RUN_AS=65532
USER 0
# A new named volume takes its owner from the image, so the usual data directories must exist.
RUN install -d -o "$RUN_AS" -g "$RUN_AS" \
  /var/lib/etcd /var/etcd /etcd /etcd-data /etcd_data /data /data.etcd
COPY --from=build /stage/usr/lib/etcd-node /usr/local/lib/etcd-node
COPY --from=build /stage/usr/share/doc/etcd /usr/local/share/doc/etcd
COPY --from=build /stage/usr/bin/ /usr/local/bin/
USER ${RUN_AS}:${RUN_AS}
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
ENTRYPOINT []
CMD ["/usr/local/bin/etcd"]
