import { describe, expect, it } from 'vitest';
import { varint } from '../../test/support/varint.ts';
import { Pieces } from '../base/message.ts';
import { decodeTxnRequest } from './gen/etcdserverpb.ts';
import { decodeHealthCheckRequest } from './gen/grpc.ts';
import {
  DecodeError,
  decode,
  encode,
  encodedLength,
  encodeInSteps,
  Reader,
  type Writer,
} from './wire.ts';

/** Transactions in the success lists of transactions: two messages per level. */
function nested(levels: number): Buffer {
  const heads: Buffer[] = [];
  let length = 0;
  for (let i = 0; i < levels; i++) {
    for (const tag of [0x22, 0x12]) {
      const head = Buffer.from([tag, ...varint(length)]);
      heads.push(head);
      length += head.length;
    }
  }
  return Buffer.concat(heads.reverse());
}

describe('a 64-bit counter', () => {
  it.each([1e30, Number.POSITIVE_INFINITY, Number.NaN, -1e30, 2 ** 53, 0.5 + 2 ** 33])(
    'cannot be encoded from %s, which is not a safe integer',
    (value) => {
      expect(() => encode((w) => w.int64(value), null)).toThrow('safe integer');
    },
  );
});

it('the protobuf writer places large byte fields at the right offsets in nested messages', () => {
  const [one, two] = [Buffer.alloc(70_000, 1), Buffer.alloc(1_200_000, 2)];
  const field = (tag: number, value: Uint8Array) =>
    Buffer.concat([Buffer.from([tag, ...varint(value.length)]), value]);
  const inner = Buffer.concat([field(0x0a, one), Buffer.from([0x10, 7]), field(0x1a, two)]);
  const expected = Buffer.concat([field(0x0a, inner), field(0x12, one), Buffer.from([0x18, 9])]);
  const write = (w: Writer): void => {
    w.uint32(0x0a);
    const start = w.open();
    w.uint32(0x0a);
    w.bytes(one);
    w.uint32(0x10);
    w.uint32(7);
    w.uint32(0x1a);
    w.bytes(two);
    w.close(start);
    w.uint32(0x12);
    w.bytes(one);
    w.uint32(0x18);
    w.uint32(9);
  };
  expect(Buffer.compare(encode(write, null), expected)).toBe(0);
  expect(encodedLength(write, null)).toBe(expected.length);
  expect(encodeInSteps(write, null)).toBeInstanceOf(Pieces);
});

describe('the protobuf reader, like protobuf-go,', () => {
  it('rejects deeply nested messages before the stack overflows', () => {
    expect(decode(decodeTxnRequest, nested(2500)).success).toHaveLength(1);
    const tooDeep = () => decode(decodeTxnRequest, nested(2501));
    expect(tooDeep).toThrow(new DecodeError('proto: exceeded maximum recursion depth'));
    expect(() => decode(decodeTxnRequest, nested(100_000))).toThrow(DecodeError);
  });

  it('rejects deeply nested groups of unknown fields', () => {
    const groups = Buffer.alloc(12_000, 0x1b);
    const read = () => decode(decodeHealthCheckRequest, groups);
    expect(read).toThrow(new DecodeError('proto: exceeded maximum recursion depth'));
  });

  it('rejects invalid UTF-8 in a string, without the proto prefix', () => {
    const read = () => decode(decodeHealthCheckRequest, Buffer.from('0a03c328ff', 'hex'));
    expect(read).toThrow(new DecodeError('string field contains invalid UTF-8'));
  });

  it.each([
    ['a tag without end', 'ff'],
    ['field number 0', '0000'],
    ['wire type 6', '0e'],
    ['a field longer than the message', '0a0561'],
    ['a length above 2^32', '0affffffff7f'],
    ['the end of no group', '9c06'],
    ['a group ended by another', '9b06a406'],
    ['a varint of eleven bytes', '18ffffffffffffffffffff01'],
    ['a varint above 64 bits', '18ffffffffffffffffff02'],
  ])('refuses %s', (_name, hex) => {
    const read = () => decode(decodeHealthCheckRequest, Buffer.from(hex, 'hex'));
    expect(read).toThrow(new DecodeError('proto: cannot parse invalid wire-format data'));
  });

  it('skips whole unknown fields of every wire type', () => {
    const bytes = Buffer.from(
      `${'9b0608019c06'}${'1905'.padEnd(18, '0')}${'1d00000000'}0a0161`,
      'hex',
    );
    expect(decode(decodeHealthCheckRequest, bytes)).toEqual({ service: 'a' });
    expect(new Reader(Buffer.alloc(0)).done).toBe(true);
  });
});
