// A member and a proxy under a memory limit on a parent cgroup. The cgroup is made of plain files
// in a private mount namespace, so nothing enforces the limit. Expects a fresh build.
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect } from 'node:http2';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { encodePutRequest } from '../../src/codec/gen/etcdserverpb.ts';
import { encode } from '../../src/codec/wire.ts';
import { freePort } from '../support/ports.ts';
import { post } from '../support/post.ts';
import { Program } from '../support/program.ts';
import { putRequest } from '../support/put-request.ts';
import { Server } from '../support/server.ts';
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

it.runIf(CAN_MOUNT)('a member refuses compressed requests beyond its memory budget', async () => {
  // Without a quorum every admitted request waits, until the request timeout.
  const server = await Server.start({ label: 'limited', command: LIMITED });
  onTestFinished(() => server.close());
  expect(await compressedPuts(server.port, 1)).toEqual({ [OK]: 1 });
  await post(server, 'cluster/member/add', { peerURLs: ['http://127.0.0.1:1'] });
  const counts = {};
  void compressedPuts(server.port, 40, counts).catch(() => undefined);
  await expect.poll(() => counts).toMatchObject({ [RESOURCE_EXHAUSTED]: 40 - 16 });
});

it.runIf(CAN_MOUNT)('grpc-proxy refuses compressed requests beyond its memory budget', async () => {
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
