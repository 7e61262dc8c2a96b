import { maxHeaderSize } from 'node:http';
import { expect, it } from 'vitest';
import { FrameError } from './frames.ts';
import { type ResponseHead, ResponseParser } from './response-parser.ts';

const CHUNKED = 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n';

function parse(text: string, chunkBytes = text.length, closes = false) {
  const seen = { heads: [] as ResponseHead[], body: '', ends: 0 };
  const parser = new ResponseParser({
    head: (head) => seen.heads.push(head),
    body: (bytes) => {
      seen.body += bytes.toString('latin1');
    },
    end: () => seen.ends++,
  });
  const bytes = Buffer.from(text, 'latin1');
  for (let at = 0; at < bytes.length; at += chunkBytes) {
    parser.push(bytes.subarray(at, at + chunkBytes));
  }
  if (closes) parser.close();
  return seen;
}

it.each([
  [
    'chunks',
    `${CHUNKED}00000003\r\na\r\n\r\nA;x=y\r\n0123456789\r\n0\r\n\r\n`,
    200,
    'a\r\n0123456789',
  ],
  ['a length', 'HTTP/1.1 412 No\r\nContent-Length: 3\r\n\r\nabcdef', 412, 'abc'],
  ['no body', 'HTTP/1.1 404\r\ncontent-length:0\r\n\r\n', 404, ''],
  ['a body up to the close', 'HTTP/1.0 200 OK\r\n\r\nabc', 200, 'abc'],
  ['an early hint', `HTTP/1.1 103 Early Hints\r\n\r\n${CHUNKED}1\r\nx\r\n0\r\n`, 200, 'x'],
])('the response parser reads a response with %s, however it is split', (_, text, status, body) => {
  for (let bytes = 1; bytes <= text.length; bytes++) {
    expect(parse(text, bytes, true)).toMatchObject({ heads: [{ status }], body, ends: 1 });
  }
});

it('the response parser lowercases header names, and keeps the first value of a repeated header', () => {
  const { heads } = parse('HTTP/1.1 200 OK\r\nX-A:  1:2 \r\nx-a: 3\r\nConstructor: c\r\n\r\n');
  expect({ ...heads[0]?.headers }).toEqual({ 'x-a': '1:2', constructor: 'c' });
});

it.each([
  'HTTP/1.1 200',
  `${CHUNKED}3\r\nab`,
  `${CHUNKED}1\r\na\r\n`,
  'HTTP/1.1 410 Gone\r\nContent-Length: 3\r\n\r\nab',
])('the response parser does not treat the truncated response %j as complete', (text) => {
  expect(parse(text, text.length, true).ends).toBe(0);
});

it.each([
  ['SSH-2.0\r\n\r\n', 'malformed HTTP response "SSH-2.0"'],
  ['HTTP/1.1 200 OK\r\nnonsense\r\n\r\n', 'malformed HTTP response header'],
  ['HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n', 'bad Content-Length "-1"'],
  ['HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n', 'unsupported transfer encoding "gzip"'],
  [`${CHUNKED}\r\n`, 'malformed chunked encoding'],
  [`${CHUNKED}1g\r\n`, 'malformed chunked encoding'],
  [`${CHUNKED}1\ra`, 'malformed chunked encoding'],
  [`${CHUNKED}1\r\nab\r\n`, 'malformed chunked encoding'],
  [`${CHUNKED}${'f'.repeat(14)}\r\n`, 'malformed chunked encoding'],
])('the response parser rejects the invalid response %j', (text, message) => {
  for (const bytes of [1, text.length]) {
    expect(() => parse(text, bytes)).toThrow(new FrameError(message));
  }
});

it('the response parser limits the header size', () => {
  const text = `HTTP/1.1 200 OK\r\nX: ${'x'.repeat(maxHeaderSize)}\r\n\r\n`;
  for (const bytes of [1000, text.length]) expect(() => parse(text, bytes)).toThrow('too long');
});
