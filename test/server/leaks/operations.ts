// What a member does again and again for months. Each repetition checks that it took place.
import { readdirSync, renameSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { constants } from 'node:http2';
import { connect as connectTcp } from 'node:net';
import { buffer, text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { type ConnectionOptions, connect } from 'node:tls';
import { expect } from 'vitest';
import { WebSocket } from 'ws';
import { must } from '../../../src/base/assert.ts';
import { Authority } from '../../support/certificates.ts';
import { Connection } from '../../support/grpc.ts';
import { until } from '../../support/until.ts';
import { askProbe, type Cluster, HOST, next, ROOT, WAIT_MS } from './cluster.ts';

export interface Operation {
  /** Repetitions in a round, where the usual number would take too long. */
  readonly repetitions?: number;
  /** Repetitions of the first round, if a cache needs more to fill. */
  readonly warmUp?: number;
  /** Repetitions that run at the same time. */
  readonly parallel?: number;
  /** One by default. */
  readonly members?: number;
  readonly flags?: readonly string[];
  /** `i` differs for every repetition. */
  readonly run: (cluster: Cluster, i: number) => Promise<unknown>;
  /** After a round: waits for what the member releases later. */
  readonly settle?: (cluster: Cluster) => Promise<unknown>;
}

const stranger = new Authority('stranger');
const watchJson = (i: number): string => JSON.stringify({ create_request: { key: btoa(`k${i}`) } });
/** gRPC messages: a watch of the key `k`, and a renewal of the lease 1. */
const WATCH = Buffer.from('00000000050a030a016b', 'hex');
const RENEWAL = Buffer.from('00000000020801', 'hex');

/** One request on a connection of its own. */
async function visit({ port }: Cluster, options: ConnectionOptions) {
  const signal = AbortSignal.timeout(WAIT_MS);
  const socket = connect({
    host: HOST,
    port,
    rejectUnauthorized: false,
    ...options,
    ...{ signal },
  });
  let session: Buffer | undefined;
  socket.on('session', (given: Buffer) => {
    session = given;
  });
  socket.setNoDelay().write('GET /version HTTP/1.0\r\n\r\n');
  const response = await text(socket).catch(() => '');
  signal.throwIfAborted();
  return { isServed: response.includes('etcdserver'), session };
}

/** A new certificate each time, so that no cache can hide a leak. */
function newcomer(ca: Authority, i: number): ConnectionOptions {
  const { cert, key } = ca.issue({ commonName: `client ${i}` });
  return { cert: cert + ca.cert, key, maxVersion: i % 2 === 0 ? 'TLSv1.3' : 'TLSv1.2' };
}

const connectionTo = ({ url, secureContext, token }: Cluster): Connection =>
  new Connection(url, { secureContext }, token);
const keptConnections = new WeakMap<Cluster, Connection>();

/** One connection for all rounds: closing it would release what its streams left behind. */
function keptConnection(cluster: Cluster): Connection {
  const connection = keptConnections.get(cluster) ?? connectionTo(cluster);
  keptConnections.set(cluster, connection);
  return connection;
}

/**
 * After a cut, members open spare peer connections, which close when they have been idle for 4.4 s.
 * Each holds so much native memory that a few would look like a leak, or hide one. This waits until
 * the members' number of descriptors has reached no new low for longer than that.
 */
async function steadyConnections({ members }: Cluster): Promise<void> {
  let lowest = Infinity;
  let since = 0;
  const isSteady = (): boolean => {
    const open = members.flatMap((member) => readdirSync(`/proc/${member.process.pid}/fd`)).length;
    if (open < lowest) [lowest, since] = [open, Date.now()];
    return Date.now() - since > 6000;
  };
  await until('idle peer connections close', isSteady, WAIT_MS, () => sleep(100));
}

/** A stream that has got its first response. */
async function grpcStream(connection: Connection, method: string, message: Buffer) {
  const stream = connection.open(`etcdserverpb.${method}`);
  stream.on('error', () => undefined).write(message);
  await next(stream, 'data');
  return stream;
}

async function webSocket({ url, secureContext, token }: Cluster, i: number): Promise<WebSocket> {
  const options = { secureContext, handshakeTimeout: WAIT_MS };
  const socket = new WebSocket(`${url}/v3/watch`, ['Bearer', token], options);
  await next(socket, 'open');
  socket.send(watchJson(i));
  expect(String(await next(socket, 'message'))).toMatch(/"created":true}/);
  return socket;
}

async function post({ open }: Cluster, path: string, body: string): Promise<string> {
  return text(...(await next<IncomingMessage>(open(path).end(body), 'response')));
}

async function rise({ metric }: Cluster, name: string): Promise<void> {
  const before = await metric(name);
  await until(`${name} rises`, async () => (await metric(name)) > before, WAIT_MS);
}

async function lead({ client, urls }: Cluster, index: number): Promise<void> {
  const all = await Promise.all(urls.map((url) => client.maintenance.status(url)));
  const from = urls[all.findIndex(({ memberId, leader }) => memberId === leader)] ?? '';
  const to = all[index]?.memberId ?? '';
  await client.maintenance.moveLeader(from, to);
  const follows = async (url: string) => (await client.maintenance.status(url)).leader === to;
  for (const url of urls) await until(`${url} follows ${to}`, () => follows(url), WAIT_MS);
}

export const OPERATIONS = {
  'accepted handshakes': {
    async run(cluster, i) {
      expect((await visit(cluster, newcomer(cluster.ca, i))).isServed).toBe(true);
    },
  },
  'refused and abandoned handshakes': {
    async run(cluster, i) {
      expect((await visit(cluster, newcomer(stranger, i))).isServed).toBe(false);
      expect((await visit(cluster, { ca: [] })).isServed).toBe(false);
      await next(connectTcp(cluster.port, HOST).resume().end('\x16\x03\x01'), 'close');
    },
  },
  // A member resumes no session, and answers the offer with a full handshake.
  'handshakes that offer to resume': {
    async run(cluster) {
      const { secureContext } = cluster;
      const { session } = await visit(cluster, { secureContext });
      expect(session).toBeDefined();
      expect((await visit(cluster, { secureContext, session })).isServed).toBe(true);
    },
  },
  'certificate reloads': {
    parallel: 1,
    async run({ ca, own, port, secureContext }, i) {
      const renewed = ca.issue({ commonName: `member ${i}` });
      renameSync(renewed.certFile, own.certFile);
      renameSync(renewed.keyFile, own.keyFile);
      renameSync(ca.file('bundle', ca.cert + ca.issue({ isAuthority: true }).cert), ca.certFile);
      const socket = connect({ host: HOST, port, secureContext });
      await next(socket, 'secureConnect');
      expect(socket.getPeerCertificate().subject.CN).toBe(`member ${i}`);
      await next(socket.resume().end(), 'close');
    },
  },
  'gRPC streams that end well': {
    async run(cluster, i) {
      const stream = await grpcStream(keptConnection(cluster), 'Lease/LeaseKeepAlive', RENEWAL);
      expect(await next(stream.end(), 'trailers')).toHaveProperty('0.grpc-status', '0');
      await using watcher = cluster.client.watch(`k${i}`);
      await watcher.ready();
    },
  },
  'gRPC streams that end badly': {
    async run(cluster) {
      const watch = (connection: Connection) => grpcStream(connection, 'Watch/Watch', WATCH);
      (await watch(keptConnection(cluster))).close(constants.NGHTTP2_CANCEL);
      const garbled = (await watch(keptConnection(cluster))).end(
        Buffer.from('0000000001ff', 'hex'),
      );
      expect(await next(garbled, 'trailers')).toHaveProperty('0.grpc-status', '13');
      const dropped = connectionTo(cluster);
      await watch(dropped);
      dropped.close();
    },
  },
  'gateway streams that end well': {
    async run(cluster, i) {
      expect(await post(cluster, '/v3/lease/keepalive', `{"ID":${i + 1}}`)).toContain('"result"');
    },
  },
  'gateway streams that end badly': {
    async run(cluster, i) {
      expect(await post(cluster, '/v3/lease/keepalive', '{"ID":]')).not.toContain('"result"');
      const request = cluster.open('/v3/watch').end(watchJson(i));
      const [response] = await next<IncomingMessage>(request, 'response');
      expect(String(await next(response, 'data'))).toMatch(/"created":true}/);
      response.destroy();
    },
  },
  'WebSocket streams that end well': {
    async run(cluster, i) {
      const socket = await webSocket(cluster, i);
      socket.close(1000);
      expect((await next(socket, 'close'))[0]).toBe(1000);
    },
  },
  'WebSocket streams that end badly': {
    async run(cluster, i) {
      const socket = await webSocket(cluster, i);
      if (i % 2 === 0) socket.terminate();
      else socket.send('a client must mask its frames', { mask: false });
      expect((await next(socket, 'close'))[0]).not.toBe(1000);
    },
  },
  logins: {
    members: 3,
    flags: ['--auth-token-ttl=2'],
    async run({ client }, i) {
      expect((await client.rpc.authenticate(ROOT)).token).not.toBe('');
      await expect(client.rpc.authenticate({ ...ROOT, password: `${i}` })).rejects.toThrow(
        /password/,
      );
    },
    // Asking whether a token has expired would renew it.
    settle: () => sleep(4000),
  },
  'leases that are revoked or expire': {
    members: 3,
    async run({ client }, i) {
      const lease = await client.lease(600, { keepAlive: false });
      await client.put(`k${i}`, 'value', { lease });
      await lease.renew();
      await lease.revoke();
      await client.lease(1, { keepAlive: false });
    },
    async settle({ client }) {
      const left = async () => (await client.rpc.leaseLeases({})).leases.length;
      await until('all leases expire', async () => (await left()) === 0, WAIT_MS);
    },
  },
  locks: {
    async run(cluster, i) {
      await using lease = await cluster.client.lease(600);
      const wanted = JSON.stringify({ name: btoa(`lock ${i >> 1}`), lease: String(lease.id) });
      const { key } = JSON.parse(await post(cluster, '/v3/lock/lock', wanted));
      expect(await post(cluster, '/v3/lock/unlock', JSON.stringify({ key }))).toContain('"header"');
    },
  },
  elections: {
    async run(cluster, i) {
      await using lease = await cluster.client.lease(600);
      const wanted = JSON.stringify({ name: btoa(`office ${i >> 1}`), lease: String(lease.id) });
      const { leader } = JSON.parse(await post(cluster, '/v3/election/campaign', wanted));
      for (const step of ['proclaim', 'resign']) {
        expect(await post(cluster, `/v3/election/${step}`, JSON.stringify({ leader }))).toContain(
          '"header"',
        );
      }
    },
  },
  'Raft elections': {
    members: 3,
    repetitions: 60,
    parallel: 1,
    run: (cluster, i) => lead(cluster, i % 3),
  },
  'snapshots for clients': {
    repetitions: 20,
    parallel: 1,
    async run({ client }) {
      expect((await buffer(client.maintenance.snapshot())).length).toBeGreaterThan(4096);
    },
  },
  'snapshots for peers, and their new connections': {
    members: 3,
    // Memory levels off only after some fifty snapshots.
    warmUp: 60,
    repetitions: 10,
    parallel: 1,
    async run(cluster) {
      const { process: program, url } = must(cluster.members[2], 'a third member');
      const received = () => cluster.metric('etcd_network_snapshot_receive_success', url);
      // A leader keeps its log for 30 seconds after it has sent a snapshot.
      const sending = () => cluster.metric('etcd_network_snapshot_send_inflights_total');
      await until('no snapshot is being sent', async () => (await sending()) === 0, WAIT_MS);
      await askProbe(must(cluster.members[0], 'a leader').process, 'SIGWINCH');
      await lead(cluster, 0);
      const before = await received();
      program.kill('SIGSTOP');
      cluster.cutPeerLinks();
      for (let put = 0; put < 40; put++) await cluster.client.put('key', 'value');
      cluster.cutPeerLinks();
      program.kill('SIGCONT');
      await until('a snapshot arrives', async () => (await received()) > before, WAIT_MS);
    },
    settle: steadyConnections,
  },
  compactions: {
    parallel: 1,
    run: async ({ client }) => client.compact((await client.put('key', 'value')).revision),
  },
  defragmentations: {
    // Each adds a block of 4 KiB to LevelDB's cache of 8 MiB.
    warmUp: 2400,
    repetitions: 100,
    parallel: 1,
    async run({ client, url }) {
      await client.put('key', 'value');
      await client.maintenance.defragment(url);
    },
  },
  backups: {
    repetitions: 10,
    parallel: 1,
    flags: ['--ext-backup-dir=.', '--ext-backup-interval=1s', '--ext-backup-retention=2'],
    run: (cluster) => rise(cluster, 'etcd_ext_backup_last_success_timestamp_seconds'),
  },
  scrubs: {
    repetitions: 100,
    parallel: 1,
    flags: ['--ext-scrub-interval=1ms', '--heartbeat-interval=20'],
    run: (cluster) => rise(cluster, 'etcd_ext_storage_last_scrub_timestamp_seconds'),
  },
} satisfies Record<string, Operation>;
