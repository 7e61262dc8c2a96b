/** Writes a lab's configuration files, with comments for users who copy them to real machines. */

import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { programName } from '../../base/program-name.ts';
import { systemClock } from '../../platform/clock.ts';
import { makeAuthority, type PemPair } from '../../tls/issue.ts';

/** PostgreSQL prints what follows `%q` only in the messages of a client's session. */
export const SESSION_MARK = '(session)';
export const LOG_LINE_PREFIX = `%m [%p] %q${SESSION_MARK} `;

const SCOPE = 'lab';
/** The leader key's TTL in seconds. It is the shortest that Patroni allows. */
const TTL = 20;
const LOOP_WAIT = 5;
/** A proxied service needs two ports, one for its server and one for the proxy, this far apart. */
export const PROXY_PORT_OFFSET = 40;

/** The section of patroni.yml that configures etcd: `etcd` for the v2 API, `etcd3` for v3. */
export type Dcs = 'etcd' | 'etcd3';

export interface Plan {
  /** The lab's directory. The files may be written elsewhere first, and then moved here. */
  readonly folder: string;
  readonly nodes: number;
  readonly members: number;
  readonly dcs: Dcs;
  readonly isTls: boolean;
  /** The start of the range that `portsOf` uses. */
  readonly firstPort: number;
  /** Where PostgreSQL's programs are. */
  readonly binDir: string;
  readonly password: string;
  /** The etcd implementation that the members' files are for. The default is `etcd-node`. */
  readonly server?: keyof typeof MEMBER_SERVERS;
}

/** Computes the ports of member or node `i`. The last digit of each port is `i`. */
const portsFrom = (first: number) => ({
  client: (i: number): number => first + i,
  peer: (i: number): number => first + 10 + i,
  postgres: (i: number): number => first + 20 + i,
  rest: (i: number): number => first + 30 + i,
});

export function portsOf(plan: Pick<Plan, 'nodes' | 'members' | 'firstPort'>): number[] {
  const { client, peer, postgres, rest } = portsFrom(plan.firstPort);
  const nodes = numbers(plan.nodes);
  const members = numbers(plan.members);
  const proxied = [...members.map(peer), ...nodes.map(postgres), ...nodes.map(rest)];
  return [...members.map(client), ...proxied.flatMap((port) => [port, port + PROXY_PORT_OFFSET])];
}

const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1);

/** Writes the lab's files to the directory `into`. `edit` can change each node's file. */
export function writeFiles(
  plan: Plan,
  into: string,
  edit: (text: string, node: string) => string = (text) => text,
): void {
  // The files are private, because they contain passwords.
  const write = (name: string, text: string): void =>
    writeFileSync(join(into, name), text, { mode: 0o600 });
  for (const n of numbers(plan.members)) write(`etcd${n}.yml`, memberFile(plan, `etcd${n}`, n));
  for (const n of numbers(plan.nodes)) {
    mkdirSync(join(into, `pg${n}`), 0o700);
    write(`pg${n}.yml`, edit(nodeFile(plan, `pg${n}`, n), `pg${n}`));
  }
  write('pg_service.conf', serviceFile(plan));
  if (plan.isTls) writeCertificates(plan, join(into, 'tls'));
}

/** A CA, and certificates for each member and for Patroni, valid for a year. */
function writeCertificates(plan: Plan, into: string): void {
  mkdirSync(into, 0o700);
  const write = (name: string, { cert, key }: PemPair): void => {
    writeFileSync(join(into, `${name}.crt`), cert, { mode: 0o600 });
    writeFileSync(join(into, `${name}.key`), key, { mode: 0o600 });
  };
  const ca = makeAuthority(`${SCOPE}-ca`, 1, systemClock.now());
  write('ca', ca);
  for (const name of [...numbers(plan.members).map((n) => `etcd${n}`), 'patroni']) {
    write(name, ca.issue(name, ['127.0.0.1', 'localhost']));
  }
}

function memberFile(plan: Plan, name: string, i: number): string {
  const { folder, members, firstPort, isTls, dcs, server = 'etcd-node' } = plan;
  const scheme = isTls ? 'https' : 'http';
  const { client, peer } = portsFrom(firstPort);
  const initialCluster = numbers(members).map((n) => `etcd${n}=${scheme}://127.0.0.1:${peer(n)}`);
  return `# An etcd member: ${programName()} --config-file ${folder}/${name}.yml
# Each key is the name of a flag. In production, give each member its own machine, that machine's
# address instead of 127.0.0.1, and the usual ports 2379 and 2380.

name: ${name}
data-dir: ${folder}/${name}

# Where Patroni connects, and the URL that it finds in the member list.
listen-client-urls: ${scheme}://127.0.0.1:${client(i)}
advertise-client-urls: ${scheme}://127.0.0.1:${client(i)}

# Where the other members connect.
listen-peer-urls: ${scheme}://127.0.0.1:${peer(i)}
initial-advertise-peer-urls: ${scheme}://127.0.0.1:${peer(i)}

# The initial members, identical in all members' files. Only read at the first start.
initial-cluster: ${initialCluster.join(',')}
initial-cluster-token: ${SCOPE}
initial-cluster-state: new

# Patroni writes every few seconds and only reads current values: keep an hour of history.
auto-compaction-mode: periodic
auto-compaction-retention: 1h

# 32 MiB, so that the lab's fill-quota is quick. In production, remove this: the default is 2 GiB.
quota-backend-bytes: 33554432
${MEMBER_SERVERS[server]}${dcs === 'etcd' ? MEMBER_V2 : ''}${isTls ? memberTls(folder, name) : ''}`;
}

const MEMBER_SERVERS = {
  'etcd-node': '',
  'as-etcd': `
# Spare Patroni none of the errors that etcd returns.
ext-behave-as: '3.7'
`,
  etcd: `
# Patroni's "etcd3" section uses the gateway, which older releases turn off if they read a file.
enable-grpc-gateway: true
`,
};

const MEMBER_V2 = `
# Patroni's "etcd" section uses the v2 API.
enable-v2: true
`;

function memberTls(folder: string, name: string): string {
  const files = `  cert-file: ${folder}/tls/${name}.crt
  key-file: ${folder}/tls/${name}.key
  trusted-ca-file: ${folder}/tls/ca.crt
`;
  return `
# With a trusted CA, clients must present a certificate that it issued. Leave client-cert-auth off:
# it treats common names as users, which the JSON gateway that Patroni uses does not allow.
client-transport-security:
${files}peer-transport-security:
${files}`;
}

function nodeFile(plan: Plan, name: string, i: number): string {
  const { folder, firstPort, dcs, isTls, binDir, password } = plan;
  const { client, postgres, rest } = portsFrom(firstPort);
  const hosts = numbers(plan.members).map((n) => `"127.0.0.1:${client(n)}"`);
  return `# One PostgreSQL node under Patroni: patroni ${folder}/${name}.yml
# The nodes differ only in name and addresses. The usual ports are 5432 and 8008.

# The PostgreSQL cluster, and this node in it. Patroni's keys in etcd begin with /service/${SCOPE}/.
scope: ${SCOPE}
name: ${name}

# For load balancers: GET /primary returns 200 only on the leader, GET /replica on the others.
restapi:
  listen: 127.0.0.1:${rest(i)}
  connect_address: 127.0.0.1:${rest(i)}

# List all members. To inject faults, the lab overrides these addresses with those of its proxies,
# through Patroni's environment.
${dcs}:
  hosts: [${hosts.join(', ')}]
${isTls ? nodeTls(folder) : ''}
bootstrap:
  # Read by the node that creates the cluster, and kept in etcd from then on. To change it later:
  # patronictl -c ${folder}/${name}.yml edit-config
  dcs:
    # The leader renews its key every loop_wait seconds. The key expires after ttl seconds, and
    # then a replica takes over. Requests to etcd are retried for retry_timeout seconds.
    # ttl must be at least loop_wait + 2 * retry_timeout. The defaults are 30, 10 and 10.
    ttl: ${TTL}
    loop_wait: ${LOOP_WAIT}
    retry_timeout: 5
    # If true, a leader that loses etcd stays writable while it can reach every other node.
    failsafe_mode: false
    # If true, a commit waits for a standby, and only that standby can be promoted.
    synchronous_mode: false
    # A replica that lags by more bytes than this is not promoted.
    maximum_lag_on_failover: 1048576
    postgresql:
      # A former leader rejoins as a replica without a full copy.
      use_pg_rewind: true
      use_slots: true
  initdb:
    - encoding: UTF8
    - no-locale
    - data-checksums

postgresql:
  listen: 127.0.0.1:${postgres(i)}
  connect_address: 127.0.0.1:${postgres(i)}
  data_dir: ${folder}/${name}/data
  bin_dir: ${binDir}
  pgpass: ${folder}/${name}/pgpass
  authentication:
    superuser: {username: postgres, password: '${password}'}
    replication: {username: replicator, password: '${password}'}
  # In production, list the addresses of all nodes and clients.
  pg_hba:
    - host all all 127.0.0.1/32 scram-sha-256
    - host replication replicator 127.0.0.1/32 scram-sha-256
  parameters:
    # Usually /run/postgresql. The lab only uses TCP.
    unix_socket_directories: ''
    # The lab reads PostgreSQL's log in English.
    lc_messages: C
    # The lab keeps the messages of sessions out of its results, since they can quote passwords.
    log_line_prefix: '${LOG_LINE_PREFIX}'

# In production, a watchdog resets a primary whose Patroni hangs. The lab never opens a real one.
# It emulates one for "driver: testing" with a device inside its directory.
# With failsafe_mode, set ttl to at least loop_wait + 3 * retry_timeout + 7. Otherwise an etcd that
# hangs can block Patroni until the watchdog resets a healthy primary.
watchdog:
  mode: 'off'
`;
}

function nodeTls(folder: string): string {
  return `  protocol: https
  cacert: ${folder}/tls/ca.crt
  cert: ${folder}/tls/patroni.crt
  key: ${folder}/tls/patroni.key
`;
}

function serviceFile({ folder, nodes, firstPort, password }: Plan): string {
  const ports = numbers(nodes).map(portsFrom(firstPort).postgres);
  return `# PGSERVICEFILE=${folder}/pg_service.conf psql service=${SCOPE}
# libpq tries each node and uses the one that accepts writes.
[${SCOPE}]
host=${ports.map(() => '127.0.0.1').join(',')}
port=${ports.join(',')}
target_session_attrs=read-write
dbname=postgres
user=postgres
password=${password}
`;
}
