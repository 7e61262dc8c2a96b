import { expect, it } from 'vitest';
import { ClientHello } from './client-hello.ts';

const record = (payload: Buffer): Buffer =>
  Buffer.concat([Buffer.from([0x16, 3, 1, payload.length >> 8, payload.length & 255]), payload]);
const MESSAGE = Buffer.concat([Buffer.from([1, 0, 2, 0]), Buffer.alloc(512, 0x16)]);

it.each([
  ['in one record', [MESSAGE]],
  ['in two records', [MESSAGE.subarray(0, 300), MESSAGE.subarray(300)]],
  ['in records of a byte, and some of none', [...MESSAGE].flatMap((byte) => [[byte], []])],
])('a ClientHello is detected as complete exactly at its last byte (%s)', (_how, parts) => {
  const bytes = Buffer.concat(parts.map((part) => record(Buffer.from(part)))).subarray(0);
  const last = parts.at(-1)?.length === 0 ? bytes.length - 5 : bytes.length;
  expect(new ClientHello().add(bytes)).toBe(true);
  expect(new ClientHello().add(bytes.subarray(0, last - 1))).toBe(false);
  const slow = new ClientHello();
  const verdicts = [...bytes.subarray(0, last)].map((byte) => slow.add(Buffer.from([byte])));
  expect(verdicts.indexOf(true)).toBe(last - 1);
});

it.each(['GET / HTTP/1.1\r\n', '\x15\x03\x01'])(
  'the ClientHello reader stops waiting for more data after the non-TLS input %j',
  (text) => {
    expect(new ClientHello().add(Buffer.from(text, 'latin1'))).toBe(true);
  },
);
