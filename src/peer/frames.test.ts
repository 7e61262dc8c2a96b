// Tests both stream codecs against traffic captured from etcd 3.4.23 (members m1 and m3 of three),
// and against malformed input.
import { deepStrictEqual } from 'node:assert';
import protobuf from 'protobufjs';
import { describe, expect, it } from 'vitest';
import {
  appendDecoder,
  decoded,
  fixture,
  M1,
  M3,
  messageDecoder,
} from '../../test/support/peer-frames.ts';
import { limits } from '../base/limits.ts';
import { encodeMessage } from '../codec/raftpb.ts';
import type { Entry, Message } from '../raft/messages.ts';
import {
  AppendEncoder,
  type FrameEncoder,
  FrameWriter,
  isLinkHeartbeat,
  MessageDecoder,
  MessageEncoder,
  messageBytesMax,
} from './frames.ts';

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
const bytesOf = (text: string): Buffer => Buffer.from(text.replaceAll(/\s/g, ''), 'hex');

function encoded(encoder: FrameEncoder, messages: readonly (Message | null)[]): Buffer {
  const frames = new FrameWriter(16);
  for (const message of messages) {
    if (message === null) continue;
    if (isLinkHeartbeat(message)) encoder.heartbeat(frames);
    else encoder.encode(message, frames);
  }
  return payload(frames.finish());
}

/** Returns the payload of a single HTTP/1.1 chunk. */
function payload(chunk: Buffer): Buffer {
  const head = /^([0-9a-f]+)\r\n/.exec(chunk.toString('latin1', 0, 20));
  const length = Number.parseInt(head?.[1] ?? '', 16);
  const start = head?.[0].length ?? 0;
  expect(chunk.toString('latin1', start + length)).toBe('\r\n');
  return chunk.subarray(start, start + length);
}

/** etcd 3.4 puts an empty snapshot into every message, which later versions leave out. */
const EMPTY_SNAPSHOT = bytesOf('4a0a 1208 0a02 2800 1000 1800');

/** Removes the empty snapshot and the zero scalars from a message. */
function withoutEmptyFields(body: Buffer): Buffer {
  const reader = protobuf.Reader.create(body);
  const kept: Buffer[] = [];
  while (reader.pos < reader.len) {
    const start = reader.pos;
    reader.skipType(reader.uint32() & 7);
    const field = body.subarray(start, reader.pos);
    if (field[1] !== 0 && !field.equals(EMPTY_SNAPSHOT)) kept.push(field);
  }
  return Buffer.concat(kept);
}

/** Rewrites a 3.4 stream as we send it. */
function shortened(stream: Buffer, kind: 'message' | 'msgapp'): Buffer {
  const parts: Buffer[] = [];
  let at = 0;
  const u64 = (): number => {
    at += 8;
    return Number(stream.readBigUInt64BE(at - 8));
  };
  const length = (value: number): Buffer => bytesOf(value.toString(16).padStart(16, '0'));
  const message = (): void => {
    const size = u64();
    const body = stream.subarray(at, at + size);
    at += size;
    const bytes = withoutEmptyFields(body);
    parts.push(length(bytes.length), bytes);
  };
  while (at < stream.length) {
    if (kind === 'message') {
      message();
      continue;
    }
    const type = stream.readUInt8(at++);
    parts.push(Buffer.of(type));
    if (type === 2) message();
    if (type !== 1) continue;
    const start = at;
    for (let left = u64(); left > 0; left--) {
      const size = u64();
      at += size;
    }
    at += 8;
    parts.push(stream.subarray(start, at));
  }
  return Buffer.concat(parts);
}

describe('streams captured from etcd 3.4.23', () => {
  it.each([
    ['stream-msgapp-m1-to-m3', M1, M3],
    ['stream-msgapp-m3-to-m1', M3, M1],
  ] as const)(
    'round-trip through the msgapp codec, whole or in chunks (fixture: %s)',
    (name, from, to) => {
      const bytes = fixture(name);
      const whole = decoded(appendDecoder(from, to), bytes);
      expect(whole.length).toBeGreaterThan(3);
      for (const step of [1, 2, 7, 64]) {
        expect(decoded(appendDecoder(from, to), bytes, step)).toEqual(whole);
      }
      const again = encoded(new AppendEncoder(), whole);
      expect(hex(again)).toBe(hex(shortened(bytes, 'msgapp')));
    },
  );

  it.each([
    ['stream-message-m1-to-m3', M1, M3],
    ['stream-message-m3-to-m1', M3, M1],
  ] as const)(
    'round-trip through the message codec, whole or in chunks (fixture: %s)',
    (name, from, to) => {
      const bytes = fixture(name);
      const whole = decoded(messageDecoder, bytes);
      expect(whole.length).toBeGreaterThan(100);
      for (const message of whole) {
        if (message === null || isLinkHeartbeat(message)) continue;
        expect([message.from, message.to]).toEqual([from, to]);
      }
      expect(decoded(messageDecoder, bytes, 13)).toEqual(whole);
      const again = encoded(new MessageEncoder(), whole);
      expect(hex(again)).toBe(hex(shortened(bytes, 'message')));
    },
  );

  it('decode to the expected msgapp messages', () => {
    const stream = bytesOf(`
      02 0000000000000036 0803 10d3f19788a0febdde32 1895968d829dcea79476 2003 2802 300b
      3a06 0800 1003 180c 400b 4a0a12080a0228001000180050005800
      01 0000000000000000 000000000000000c
      01 0000000000000001 0000000000000022
      08001003180d221a220b0a03666f6f120462617232a2060a088ab68fb38bbfe88a4b 000000000000000c
      00`);
    const ends = { from: M1, to: M3 };
    const entry = (index: number, data: Uint8Array): Entry => ({
      type: 'normal',
      term: 3,
      index,
      data,
    });
    const put = bytesOf('220b0a03666f6f120462617232a2060a088ab68fb38bbfe88a4b');
    const none = new Uint8Array(0);
    expect(decoded(appendDecoder(M1, M3), stream)).toMatchObject([
      { ...ends, type: 'app', term: 3, logTerm: 2, index: 11, commit: 11 },
      { ...ends, type: 'app', term: 3, logTerm: 3, index: 12, commit: 12, entries: [] },
      { ...ends, term: 3, logTerm: 3, index: 12, commit: 12, entries: [entry(13, put)] },
      { type: 'heartbeat', from: 0n, to: 0n },
    ]);
    const first = decoded(appendDecoder(M1, M3), stream)[0];
    expect(first).toMatchObject({ entries: [entry(12, none)] });
  });

  it.each([
    [
      '3.4 and 3.5',
      '000000000000001e 08081000180020002800300040004a0a12080a0228001000180050005800',
    ],
    ['3.6', '0000000000000014 0808100018002000280030004000500058006800'],
    ['3.7', '0000000000000002 0808'],
  ])('include a link heartbeat that is recognized in the encoding of etcd %s', (_, text) => {
    const [message] = decoded(messageDecoder, bytesOf(text));
    expect(message !== null && message !== undefined && isLinkHeartbeat(message)).toBe(true);
  });
});

const app = (over: Partial<Extract<Message, { type: 'app' }>>): Message => ({
  type: 'app',
  from: M1,
  to: M3,
  term: 5,
  logTerm: 5,
  index: 10,
  entries: [],
  commit: 3,
  ...over,
});
const entriesFrom = (index: number, sizes: readonly number[]): readonly Entry[] =>
  sizes.map((size, i) => {
    const data = size === 0 ? new Uint8Array(0) : Buffer.alloc(size, i);
    return { type: 'normal', term: 5, index: index + i, data };
  });

describe('a msgapp stream', () => {
  it('falls back to full messages when the index or term changes', () => {
    const messages = [
      app({ entries: entriesFrom(11, [10, 0, 300, 70_000]) }),
      app({ index: 14, entries: entriesFrom(15, [1]) }),
      app({ index: 15, commit: 15 }),
      app({ index: 12, commit: 15 }),
      app({ index: 12, entries: entriesFrom(13, [2, 2]) }),
      app({ term: 6, index: 14, commit: 15 }),
      app({ term: 6, logTerm: 6, index: 14 }),
    ];
    const bytes = encoded(new AppendEncoder(), messages);
    for (const step of [3, 1000, bytes.length]) {
      // `toEqual` would take over a second to compare these bytes.
      deepStrictEqual(decoded(appendDecoder(M1, M3), bytes, step), messages);
    }
    expect(bytes.length).toBeLessThan(messages.reduce((sum, m) => sum + messageBytesMax(m), 0));
  });

  it.each([
    ['a kind that nobody knows', '03'],
    ['a whole message that is too long', '02 0000000020000001'],
    ['a whole message of an absurd length', '02 ffffffffffffffff'],
    ['more entries than a frame has', '01 ffffffffffffffff'],
    ['an entry of an absurd length', '01 0000000000000001 7fffffffffffffff'],
    ['a whole message that is no append', '02 0000000000000002 0808'],
    ['a whole message that no member sends', '02 0000000000000002 0800'],
    ['an entry that does not follow', '01 0000000000000001 0000000000000004 10051802'],
    ['an empty entry', '01 0000000000000001 0000000000000000'],
    ['an entry that is no protobuf', '01 0000000000000001 0000000000000002 0aff'],
  ])('fails to decode %s', (_, text) => {
    expect(() => decoded(appendDecoder(M1, M3), bytesOf(text))).toThrow(
      /FrameError|DecodeError|rafthttp|msgappv2|proto|raftpb/,
    );
  });
});

describe('a message stream', () => {
  it.each([
    ['a message that is too long', '0000000020000001'],
    ['a message of an absurd length', 'ffffffffffffffff'],
    ['a message that is no protobuf', '0000000000000002 0aff'],
    ['a snapshot without one', '0000000000000002 0807'],
    ['a read without its context', '0000000000000002 080f'],
  ])('fails to decode %s', (_, text) => {
    expect(() => decoded(messageDecoder, bytesOf(text))).toThrow();
  });

  it('skips local-only message types', () => {
    const local = bytesOf('0000000000000002 0800 0000000000000002 080c');
    expect(decoded(messageDecoder, local)).toEqual([null, null]);
  });

  it('does not preallocate the announced frame length', () => {
    const length = bytesOf(limits.peerFrameBytesMax.toString(16).padStart(16, '0'));
    const before = process.memoryUsage().arrayBuffers;
    const decoders = Array.from({ length: 50 }, () => {
      const decoder = new MessageDecoder(() => expect.unreachable());
      decoder.push(length);
      decoder.push(Buffer.alloc(1000));
      return decoder;
    });
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(16 * 1024 * 1024);
    expect(decoders).toHaveLength(50);
  });

  it('decodes a large message from small chunks', () => {
    const entries = entriesFrom(11, [8 * 1024 * 1024]);
    const bytes = encoded(new MessageEncoder(), [app({ entries })]);
    const [message] = decoded(messageDecoder, bytes, 512);
    expect(message).toMatchObject({ entries: [{ data: { length: 8 * 1024 * 1024 } }] });
  });
});

describe('messageBytesMax', () => {
  it('is an upper bound on the encoded size', () => {
    const largest = Number.MAX_SAFE_INTEGER;
    const entries: Entry[] = [
      { type: 'conf-change-v2', term: largest, index: largest, data: Buffer.alloc(300) },
    ];
    const message = app({
      term: largest,
      logTerm: largest,
      index: largest,
      commit: largest,
      entries,
    });
    expect(encodeMessage(message).length + 8).toBeLessThanOrEqual(messageBytesMax(message));
  });
});
