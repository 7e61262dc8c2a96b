// A message in pieces has the same bytes and the same JSON as one in a single buffer.
import { expect, it } from 'vitest';
import { contiguous, partsOf } from '../base/message.ts';
import { type Key, keyFromText, type LeaseId, NO_LEASE } from '../base/types.ts';
import {
  decodeLeaseTimeToLiveResponse,
  decodeTxnResponse,
  encodeLeaseTimeToLiveResponse,
  encodeTxnResponse,
  type TxnResponse,
} from './gen/etcdserverpb.ts';
import { jsonChunks, jsonFromWire } from './json.ts';
import { encodeFields } from './key-value.ts';
import { decode, encodeInPieces } from './wire.ts';

const TYPE = 'etcdserverpb.TxnResponse';
const SIZES = [0, 1, 120, 4000, 4080, 4096, 16_380, 65_536, 98_304, 270_000];

it.each(Array.from({ length: 25 }, (_, i) => i + 1))(
  'a response encoded in pieces round-trips without copying large values (seed %i)',
  (seed) => {
    let state = seed * 7919;
    const below = (max: number): number => {
      state = (state * 48_271) % 0x7fffffff;
      return state % max;
    };
    const pairs: Uint8Array[] = [];
    const pair = (sizes = SIZES.length) => {
      const value = Buffer.alloc((SIZES[below(sizes)] as number) + below(3), `${below(1000)}`);
      const kv = encodeFields(keyFromText('k'), 1, 2, 3, value, NO_LEASE);
      pairs.push(kv);
      return kv;
    };
    const list = () =>
      below(3) === 0
        ? Array.from({ length: 400 }, () => pair(4))
        : Array.from({ length: below(5) }, () => pair());
    const txn = (depth: number): TxnResponse => ({
      header: null,
      succeeded: true,
      responses: [
        {
          response: {
            case: 'responseRange',
            value: { header: null, kvs: list(), more: true, count: 7 },
          },
        },
        ...(depth === 0
          ? []
          : [{ response: { case: 'responseTxn', value: txn(depth - 1) } } as const]),
        { response: { case: 'responsePut', value: { header: null, prevKv: pair() } } },
        {
          response: {
            case: 'responseDeleteRange',
            value: { header: null, deleted: 1, prevKvs: list() },
          },
        },
      ],
    });
    const response = txn(below(3));
    const message = encodeInPieces(encodeTxnResponse, response);
    const textOf = (value: object) =>
      JSON.stringify(value, (_, field) =>
        field?.constructor === Object || Array.isArray(field)
          ? Object.fromEntries(
              Object.entries(field).map(([k, v]) => [
                k,
                Buffer.isBuffer(v) ? v.toString('latin1') : v,
              ]),
            )
          : field,
      );
    expect(textOf(decode(decodeTxnResponse, contiguous(message))) === textOf(response)).toBe(true);

    const parts = partsOf(message);
    expect(pairs.every((kv) => kv.length < 4096 || parts.includes(kv))).toBe(true);
    const shared = (type: string, part: Uint8Array) => Buffer.from(jsonFromWire(type, part));
    for (const sharing of [undefined, shared]) {
      const chunks = [...jsonChunks(TYPE, { parts, length: message.length }, sharing)];
      expect(chunks.join('') === jsonFromWire(TYPE, contiguous(message))).toBe(true);
    }
  },
);

it('a long list of binary keys round-trips, and leaves nothing in the next message', () => {
  const long = Array.from(
    { length: 300 },
    (_, i) => `${i}`.padEnd(i % 2 ? 5000 : 9, '\xe4') as Key,
  );
  for (const keys of [long, long.slice(0, 1)]) {
    const response = { header: null, id: 1n as LeaseId, ttl: 2, grantedTtl: 3, keys };
    const message = encodeInPieces(encodeLeaseTimeToLiveResponse, response);
    const decoded = decode(decodeLeaseTimeToLiveResponse, contiguous(message));
    expect(decoded.keys.join() === keys.join()).toBe(true);
  }
});
