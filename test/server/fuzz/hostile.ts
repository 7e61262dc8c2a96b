/**
 * Well-formed but expensive requests: sorts and transactions over all keys, floods of watches,
 * leases and logins, endless request bodies, and responses that are never read.
 *
 * They stay under OWN_PREFIX, which the fuzzer's user may write when authentication is enabled.
 */

import { type ClientHttp2Session, type ClientHttp2Stream, connect } from 'node:http2';
import type { Prng } from '../../compat/random.ts';
import { varint } from '../../support/varint.ts';
import { type Attack, type AttackContext, OWN_PREFIX } from './attack.ts';
import { grpcMessage } from './messages.ts';
import { pause, Wire } from './wire.ts';

const KEYS = 100_000;
const TXN_OPERATIONS_MAX = 128;
const RESPONSE_MS_MAX = 8_000;
const HOLD_MS = 2_000;

const KV = '/etcdserverpb.KV';
const LEASE = '/etcdserverpb.Lease';
const MAINTENANCE = '/etcdserverpb.Maintenance';

function int(field: number, value: number | bigint): Buffer {
  return Buffer.concat([varint(field << 3), varint(value)]);
}

function nested(field: number, ...parts: readonly Uint8Array[]): Buffer {
  const bytes = Buffer.concat(parts);
  return Buffer.concat([varint((field << 3) | 2), varint(bytes.length), bytes]);
}

function keyOf(index: number): Buffer {
  return Buffer.from(`${OWN_PREFIX}${String(index).padStart(6, '0')}`);
}

/** Fields 1 and 2, as many requests have them: everything, or from some key on. */
function range(random: Prng): Buffer {
  const from = random.chance(70) ? 0 : random.below(KEYS);
  return Buffer.concat([nested(1, keyOf(from)), nested(2, keyOf(KEYS))]);
}

function anyPut(random: Prng, lease = 0n): Buffer {
  const value = Buffer.alloc(random.pick([0, 10, 100, 1000]), random.below(256));
  return Buffer.concat([nested(1, keyOf(random.below(KEYS))), nested(2, value), int(3, lease)]);
}

function anySort(random: Prng): Buffer {
  const limit = random.pick([0, 0, 1, 1000]);
  const newest = random.pick([0, 0, 1, 1 << 30]);
  return Buffer.concat([
    range(random),
    int(3, limit),
    int(5, random.below(3)),
    int(6, random.below(5)),
    int(7, random.below(2)),
    int(8, random.below(2)),
    int(random.pick([10, 11, 12, 13]), newest),
  ]);
}

/** An HTTP/2 client as others are, that reads what it is sent and gives up after a while. */
class Caller {
  readonly #session: ClientHttp2Session;
  readonly #token: string | null;

  constructor({ client: { port, isTls }, token }: AttackContext) {
    const url = `${isTls ? 'https' : 'http'}://127.0.0.1:${port}`;
    this.#session = connect(url, { rejectUnauthorized: false });
    this.#session.on('error', () => undefined);
    this.#token = token;
  }

  open(path: string): ClientHttp2Stream | null {
    if (this.#session.closed || this.#session.destroyed) return null;
    const stream = this.#session.request({
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      te: 'trailers',
      ...(this.#token === null ? {} : { token: this.#token }),
    });
    stream.on('error', () => undefined);
    return stream;
  }

  /** Resolves when it is answered or refused. */
  async call(path: string, message: Buffer): Promise<void> {
    const stream = this.open(path);
    if (stream === null) return;
    stream.setTimeout(RESPONSE_MS_MAX, () => stream.close(8));
    stream.resume();
    stream.end(grpcMessage(message));
    await new Promise<void>((resolve) => stream.once('close', () => resolve()));
  }

  end(): void {
    this.#session.destroy();
  }
}

/** Calls side by side on one connection, each one of `make`. */
async function together(
  context: AttackContext,
  count: number,
  make: (random: Prng, i: number) => readonly [path: string, message: Buffer],
): Promise<number> {
  const caller = new Caller(context);
  const calls = Array.from({ length: count }, (_, i) => make(context.random, i));
  await Promise.all(calls.map(([path, message]) => caller.call(path, message)));
  caller.end();
  return count;
}

/** Makes the store large, in no hurry, so that the others have something to ask for. */
export const fill: Attack = async (context) => {
  const { random } = context;
  const caller = new Caller(context);
  for (let from = 0; from < KEYS; from += TXN_OPERATIONS_MAX) {
    const puts = Array.from({ length: TXN_OPERATIONS_MAX }, (_, i) => {
      const value = Buffer.alloc(random.pick([10, 100, 500]), random.below(256));
      return nested(2, nested(2, nested(1, keyOf((from + i) % KEYS)), nested(2, value)));
    });
    await caller.call(`${KV}/Txn`, Buffer.concat(puts));
  }
  caller.end();
  return KEYS;
};

const sorts: Attack = (context) =>
  together(context, context.random.pick([1, 4, 16]), (random) => [`${KV}/Range`, anySort(random)]);

/** Many operations, each over everything, or nested as deep as they fit. */
const transactions: Attack = (context) =>
  together(context, 4, (random) => {
    const operation = (): Buffer =>
      random.weighted({ sort: 3, put: 4, delete: 1 }) === 'sort'
        ? nested(1, anySort(random), int(3, random.pick([1, 10])))
        : random.chance(80)
          ? nested(2, anyPut(random))
          : nested(3, range(random), int(3, random.below(2)));
    const compare = (): Buffer =>
      nested(1, int(1, random.below(4)), int(2, 0), nested(3, keyOf(0)), nested(64, keyOf(KEYS)));
    const count = random.pick([1, 10, TXN_OPERATIONS_MAX]);
    let message = Buffer.concat([
      ...Array.from({ length: random.pick([0, 1, 20]) }, compare),
      ...Array.from({ length: count }, () => nested(random.pick([2, 3]), operation())),
    ]);
    for (let depth = random.pick([0, 1, 5, 50, 2000]); depth > 0; depth--) {
      message = Buffer.concat([nested(2, nested(4, message)), nested(3, nested(4))]);
      if (message.length > 1_000_000) break;
    }
    return [`${KV}/Txn`, message];
  });

/** Thousands of watches on everything, from the beginning, cancelled while they catch up. */
const watches: Attack = async (context) => {
  const { random } = context;
  const caller = new Caller(context);
  let sent = 0;
  for (let i = random.pick([1, 5]); i > 0; i--) {
    const stream = caller.open('/etcdserverpb.Watch/Watch');
    if (stream === null) break;
    if (random.chance(80)) stream.resume();
    const requests: Buffer[] = [];
    const start = random.pick([0, 1, 2, 1000]);
    for (let id = 1; id <= 1000; id++, sent++) {
      const flags = [4, 6, 8].map((field) => int(field, random.below(2)));
      const create = nested(1, range(random), int(3, start), int(7, id), ...flags);
      requests.push(grpcMessage(create));
      if (random.chance(20)) requests.push(grpcMessage(nested(2, int(1, random.below(id + 1)))));
      if (random.chance(5)) requests.push(grpcMessage(nested(3)));
    }
    stream.write(Buffer.concat(requests));
  }
  await together(context, 20, (r) => [`${KV}/Put`, anyPut(r)]);
  await pause(random.pick([0, 300, HOLD_MS]));
  caller.end();
  return sent;
};

/** Leases by the thousand, with keys, that all run out or are revoked together. */
const leases: Attack = async (context) => {
  const first = BigInt(context.random.below(1 << 30)) << 20n;
  const count = 1000;
  await together(context, count, (_, i) => [
    `${LEASE}/LeaseGrant`,
    Buffer.concat([int(1, 1), int(2, first + BigInt(i))]),
  ]);
  await together(context, count, (random, i) => [
    `${KV}/Put`,
    anyPut(random, first + BigInt(i % (count / 10))),
  ]);
  const end = context.random.pick(['LeaseRevoke', 'LeaseTimeToLive', 'LeaseLeases']);
  return together(context, count, (_, i) => [
    `${LEASE}/${end}`,
    Buffer.concat([int(1, first + BigInt(i)), int(2, 1)]),
  ]);
};

const HEAD = 'HTTP/1.1\r\nHost: fuzz\r\nContent-Type: application/json\r\n';

/** JSON that goes on and on, in many small pieces. */
const endlessJson: Attack = async (context) => {
  const { random, client, token } = context;
  const identity = token === null ? '' : `Authorization: ${token}\r\n`;
  const path = random.pick(['/v3/kv/put', '/v3/kv/txn', '/v3/watch', '/v3/lease/keepalive']);
  const [begin = '', more = ''] = random.pick([
    ['{"key":"', 'QUFB'],
    ['{"value":"', '\\u0041'],
    ['{"key":', ' '],
    ['{"lease":"1', '0'],
    ['{"success":[', '{},'],
    ['{"nobody":', '['],
    ['', '{"create_request":{"key":"YQ=="}}'],
  ]);
  const wires = Array.from({ length: 10 }, () => new Wire(client, ['http/1.1']));
  await Promise.all(wires.map(({ opened }) => opened));
  const head = `POST ${path} ${HEAD}${identity}Transfer-Encoding: chunked\r\n\r\n`;
  const chunk = (text: string): string => `${text.length.toString(16)}\r\n${text}\r\n`;
  for (const wire of wires) await wire.send(Buffer.from(head + (begin && chunk(begin))));
  const piece = Buffer.from(chunk(more).repeat(random.pick([1, 100, 1000])));
  const until = performance.now() + HOLD_MS;
  let sent = 0;
  for (; performance.now() < until && sent < 100_000; sent++) {
    const wire = random.pick(wires);
    await wire.send(piece);
    if (sent % 50 === 0) await pause(1);
  }
  for (const wire of wires) wire.end();
  return sent;
};

/** Requests that are complete but for their last byte, and stay so. */
const heldBodies: Attack = async (context) => {
  const { random, client } = context;
  const size = random.pick([1000, 60_000, 1_500_000]);
  const callers = Array.from({ length: 10 }, () => new Caller(context));
  let sent = 0;
  for (const caller of callers) {
    for (let i = 0; i < 50; i++, sent++) {
      caller.open(`${KV}/Put`)?.write(grpcMessage(Buffer.alloc(size), 0, size + 1));
    }
  }
  const wires = Array.from({ length: 50 }, () => new Wire(client, ['http/1.1']));
  const head = Buffer.from(`POST /v3/kv/put ${HEAD}Content-Length: ${size + 1}\r\n\r\n`);
  for (const wire of wires) void wire.send(Buffer.concat([head, Buffer.alloc(size, ' ')]));
  await pause(HOLD_MS);
  for (const one of [...callers, ...wires]) one.end();
  return sent + wires.length;
};

/** Requests all keys as JSON, and reads only the start of the response. */
const unreadAnswers: Attack = async ({ random, client, token }) => {
  const identity = token === null ? '' : `Authorization: ${token}\r\n`;
  const key = keyOf(0).toString('base64');
  const body = JSON.stringify({ key, range_end: keyOf(KEYS).toString('base64') });
  const head = `POST /v3/kv/range ${HEAD}${identity}Content-Length: ${body.length}\r\n\r\n`;
  const wires = Array.from({ length: random.pick([1, 10]) }, () => new Wire(client, ['http/1.1']));
  await Promise.all(wires.map(({ opened }) => opened));
  for (const wire of wires) {
    await wire.send(Buffer.from(head + body));
    if (random.chance(50)) wire.socket.pause();
  }
  await pause(HOLD_MS);
  for (const wire of wires) wire.end();
  return wires.length;
};

const logins: Attack = (context) =>
  together(context, 50, (random) => {
    const name = Buffer.from(random.pick(['root', 'few', 'nobody', '']));
    const password = Buffer.alloc(random.pick([1, 72, 10_000]), 'x');
    return [
      '/etcdserverpb.Auth/Authenticate',
      Buffer.concat([nested(1, name), nested(2, password)]),
    ];
  });

/** Maintenance calls. */
const maintenance: Attack = (context) =>
  together(context, 4, (random) => [
    `${MAINTENANCE}/${random.pick(['Snapshot', 'Hash', 'HashKV', 'Defragment', 'Status'])}`,
    Buffer.alloc(0),
  ]);

export const ATTACKS: Readonly<Record<string, Attack>> = {
  sorts,
  transactions,
  watches,
  leases,
  endlessJson,
  heldBodies,
  unreadAnswers,
  logins,
  maintenance,
};
