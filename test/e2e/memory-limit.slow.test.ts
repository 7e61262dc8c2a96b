// A member and a proxy under a memory limit on a parent cgroup. The cgroup is made of plain files
// in a private mount namespace, so nothing enforces the limit. Expects a fresh build.
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { request as httpRequest } from 'node:http';
import { connect } from 'node:http2';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { WebSocket } from 'ws';
import { encodePutRequest } from '../../src/codec/gen/etcdserverpb.ts';
import { encode } from '../../src/codec/wire.ts';
import { freePort, Server } from '../compat/servers.ts';
import { Program } from '../support/program.ts';
import { putRequest } from '../support/put-request.ts';
import { grpcFrame } from './raw-http2.ts';

const MIB = 1024 * 1024;
const CAN_MOUNT = process.platform === 'linux' && process.getuid?.() === 0;
const directory = mkdtempSync(join(tmpdir(), 'cgroup-'));
const SHOW = 'for f in cgroup mountinfo; do mount --bind "$0/$f" /proc/$$/$f || exit; done';
const LIMITED = [
  ...['unshare', '--mount', 'sh', '-c', `${SHOW}; exec "$@"`, directory],
  ...[process.execPath, 'dist/etcd.js'],
];

beforeAll(() => {
  mkdirSync(join(directory, 'db.slice/etcd.service'), { recursive: true });
  const files = {
    cgroup: '0::/db.slice/etcd.service',
    mountinfo: `30 1 0:26 / ${directory} rw - cgroup2 cgroup2 rw`,
    'db.slice/memory.max': 128 * MIB,
    'db.slice/etcd.service/memory.max': 'max',
  };
  for (const [name, text] of Object.entries(files))
    writeFileSync(join(directory, name), `${text}\n`);
});
afterAll(() => rmSync(directory, { recursive: true }));

/** Sends compressed puts of 1 MiB at once, and counts their gRPC status codes. */
async function compressedPuts(port: number, count: number, counts: Record<string, number> = {}) {
  const request = encode(encodePutRequest, putRequest('k', 'v'.repeat(MIB)));
  const body = grpcFrame(gzipSync(request), 1);
  const session = connect(`http://127.0.0.1:${port}`);
  onTestFinished(() => session.destroy());
  const note = ({ 'grpc-status': code }: Record<string, unknown>): void => {
    if (typeof code === 'string') counts[code] = (counts[code] ?? 0) + 1;
  };
  const put = () => {
    const stream = session.request({
      ':method': 'POST',
      ':path': '/etcdserverpb.KV/Put',
      'content-type': 'application/grpc',
      'grpc-encoding': 'gzip',
    });
    return once(stream.on('response', note).on('trailers', note).resume().end(body), 'close');
  };
  await Promise.all(Array.from({ length: count }, put));
  return counts;
}

const [OK, RESOURCE_EXHAUSTED] = ['0', '8'];

it.runIf(CAN_MOUNT)('a member holds only its budget of compressed requests', async () => {
  // Without a quorum every admitted request waits, until the request timeout.
  const server = await Server.start({ label: 'limited', command: LIMITED });
  onTestFinished(() => server.close());
  expect(await compressedPuts(server.port, 1)).toEqual({ [OK]: 1 });
  const body = JSON.stringify({ peerURLs: ['http://127.0.0.1:1'] });
  await fetch(`http://${server.endpoint}/v3/cluster/member/add`, { method: 'POST', body });
  const counts = {};
  void compressedPuts(server.port, 40, counts).catch(() => undefined);
  await expect.poll(() => counts).toMatchObject({ [RESOURCE_EXHAUSTED]: 40 - 16 });
});

it.runIf(CAN_MOUNT)('so does a proxy', async () => {
  const server = await Server.start({ label: 'member', command: LIMITED.slice(-2) });
  onTestFinished(() => server.close());
  const port = await freePort();
  const flags = [`--listen-addr=127.0.0.1:${port}`, `--endpoints=${server.endpoint}`];
  const proxy = new Program([...LIMITED, 'grpc-proxy', 'start', ...flags]);
  onTestFinished(() => proxy.close());
  await proxy.saw('started gRPC proxy');
  expect(await compressedPuts(port, 1)).toEqual({ [OK]: 1 });
  const counts = {};
  process.kill(server.pid, 'SIGSTOP');
  const puts = compressedPuts(port, 40, counts);
  await expect.poll(() => counts).toEqual({ [RESOURCE_EXHAUSTED]: 40 - 16 });
  process.kill(server.pid, 'SIGCONT');
  await puts;
  expect(await compressedPuts(port, 16)).toEqual({ [OK]: 16 });
});

const WATCH = JSON.stringify({ create_request: { key: btoa('k') } });

/** Each opens a watch, and returns the function that makes its client stop reading. */
const GATEWAY_WATCHES = {
  async 'HTTP/1.1'(endpoint: string, onText: (text: string) => void) {
    const request = httpRequest(`http://${endpoint}/v3/watch`, { method: 'POST', agent: false });
    onTestFinished(() => void request.destroy());
    const [response] = await once(request.on('error', () => undefined).end(WATCH), 'response');
    response.setEncoding('utf8').on('data', onText);
    return () => response.on('error', () => undefined).pause();
  },
  async WebSocket(endpoint: string, onText: (text: string) => void) {
    const socket = new WebSocket(`ws://${endpoint}/v3/watch`).on('error', () => undefined);
    onTestFinished(() => socket.terminate());
    await once(socket, 'open');
    socket.send(WATCH);
    await once(socket, 'message');
    socket.on('message', (data, isBinary) => onText(isBinary ? '' : `${data}\n`));
    return () => socket.pause();
  },
};

it.runIf(CAN_MOUNT).each(Object.entries(GATEWAY_WATCHES))(
  'stalled watchers over %s are closed when their budget is full, and a reader misses nothing',
  async (_, watch) => {
    const server = await Server.start({ label: 'limited', command: LIMITED });
    onTestFinished(() => server.close());
    const [stalled, puts] = [30, 160];
    for (let i = 0; i < stalled; i++) (await watch(server.endpoint, () => undefined))();
    const revisions: number[] = [];
    let rest = '';
    await watch(server.endpoint, (text) => {
      const lines = (rest + text).split('\n');
      rest = lines.pop() ?? '';
      const events = lines.flatMap((line) => JSON.parse(line).result.events ?? []);
      for (const { kv } of events) revisions.push(Number(kv.mod_revision));
    });
    const body = JSON.stringify({ key: btoa('k'), value: btoa('v'.repeat(100_000)) });
    for (let count = 1; count <= puts; count++) {
      await (await fetch(`http://${server.endpoint}/v3/kv/put`, { method: 'POST', body })).text();
      await expect.poll(() => revisions.length, { interval: 2 }).toBe(count);
    }
    expect(revisions).toEqual(Array.from({ length: puts }, (_, i) => i + 2));
    const metrics = await (await fetch(`http://${server.endpoint}/metrics`)).text();
    const watchers = Number(/^etcd_debugging_mvcc_watcher_total (\d+)/m.exec(metrics)?.[1]);
    // The budget is 32 MiB and one stream more. Each stream that is left holds 4 MiB.
    expect(watchers).toBeLessThanOrEqual(1 + 9);
  },
);
