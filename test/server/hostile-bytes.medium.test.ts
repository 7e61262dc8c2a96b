// Sends malformed bytes to every method, with every feature enabled that inspects requests again:
// slow-request logging, the audit log and tracing. A bad request may fail only its own call.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { methodSchemas } from '../../src/codec/gen/methods.ts';
import type { Etcd } from '../../src/index.ts';
import { startEtcd } from '../support/kit.ts';
import { post } from '../support/post.ts';
import { takeUnexpected } from '../support/unexpected.ts';
import { grpcFrame, rawCall } from './raw-http2.ts';

let folder = '';
let etcd: Etcd;
let port = 0;

beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), 'etcd-hostile-'));
  etcd = await startEtcd({
    memory: true,
    warningUnaryRequestDuration: 1e-6,
    warningApplyDuration: 1e-6,
    extAuditLogPath: join(folder, 'audit.log'),
    enableDistributedTracing: true,
    distributedTracingAddress: '127.0.0.1:1',
    distributedTracingSamplingRate: 1_000_000,
  });
  port = Number(new URL(etcd.clientUrls[0] ?? '').port);
});

afterAll(async () => {
  await etcd.close();
  rmSync(folder, { recursive: true, force: true });
});

function field(number: number, bytes: Buffer): Buffer {
  const head: number[] = [(number << 3) | 2];
  let rest = bytes.length;
  for (; rest > 0x7f; rest >>>= 7) head.push((rest & 0x7f) | 0x80);
  return Buffer.concat([Buffer.from([...head, rest]), bytes]);
}

/** Transactions within transactions, on the side of success. */
function nested(depth: number): Buffer {
  let txn: Buffer = Buffer.alloc(0);
  for (let i = 0; i < depth; i++) txn = field(2, field(4, txn));
  return txn;
}

const greatest = Buffer.from('ffffffffffffffffff01', 'hex');
const everyField = (value: (tag: number) => Buffer): Buffer =>
  Buffer.concat(Array.from({ length: 15 }, (_, i) => value(i + 1)));

const BODIES: Readonly<Record<string, Buffer>> = {
  'one byte': Buffer.from([0xff]),
  'known fields of another type': Buffer.from('0a01446112016200008c68df', 'hex'),
  'the greatest numbers': everyField((n) => Buffer.concat([Buffer.from([n << 3]), greatest])),
  'text that is no UTF-8': everyField((n) => field(n, Buffer.from([0xc3, 0x28, 0xff]))),
  'a transaction as deep as allowed': nested(60),
  'a transaction 1000 deep': nested(1000),
  'a transaction as deep as can be read': nested(2400),
  'a transaction 20 000 deep': nested(20_000),
};

it.each(Object.entries(BODIES))(
  'every method handles %s without an unexpected error',
  async (_what, message) => {
    // Some methods answer when something happens, which is never.
    const headers = { 'grpc-timeout': '500m' };
    const answers = await Promise.all(
      methodSchemas.map(({ service, name }) =>
        rawCall(port, { path: `/${service}/${name}`, body: grpcFrame(message), headers }),
      ),
    );
    expect(answers.filter((answer) => answer.startsWith('session'))).toEqual([]);
    expect(takeUnexpected()).toEqual([]);
  },
);

it('a member accepts writes after it has received malformed requests', async () => {
  const key = Buffer.from('k').toString('base64');
  const answer = await post(etcd, 'kv/put', { key, value: key });
  expect(answer.status).toBe(200);
});
