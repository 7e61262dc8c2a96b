// A server that answers the first call of a connection with given frames, and a table of responses
// that RFC 9113 and gRPC's HTTP/2 protocol allow or forbid.
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { onTestFinished } from 'vitest';
import { FrameReader } from '../../src/h2/frame-reader.ts';
import { CLIENT_PREFACE, Flag, FrameType } from '../../src/h2/frames.ts';
import { data, frame, grpcMessage, headerBlock, settings, word } from './http2-peer.ts';

const {
  CONTINUATION,
  GOAWAY,
  HEADERS,
  PING,
  PRIORITY,
  PUSH_PROMISE,
  RST_STREAM,
  SETTINGS,
  WINDOW_UPDATE,
} = FrameType;
type Fields = Record<string, string>;
const block = (fields: Fields) => headerBlock(Object.entries(fields));
const head = (fields: Fields) => frame(HEADERS, Flag.END_HEADERS, 1, block(fields));
const last = (fields: Fields, id = 1) =>
  frame(HEADERS, Flag.END_HEADERS | Flag.END_STREAM, id, block(fields));
const reset = (code: number) => frame(RST_STREAM, 0, 1, word(code));
const zeros = (bytes: number) => Buffer.alloc(bytes);
export const goAway = (lastId: number, code: number, debug = '') =>
  frame(GOAWAY, 0, 0, Buffer.concat([word(lastId), word(code), Buffer.from(debug)]));

const GRPC = { ':status': '200', 'content-type': 'application/grpc' };
const SENT_AGAIN = { ...GRPC, 'grpc-status': '6', 'grpc-message': 'sent again' };
const HTML = { ':status': '502', 'content-type': 'text/html' };
export const HEAD = head(GRPC);
const MESSAGE = data(1, grpcMessage(zeros(0)));
const TRAILERS = last({ 'grpc-status': '0' });
export const SUCCESS = [HEAD, MESSAGE, TRAILERS];
const MAX = 0x7fffffff;

/** `trickle`: after the frames, each ping gets one more byte of a successful response. */
type Ending = 'end' | 'reset' | 'trickle' | undefined;

/** Never acknowledges a ping. `pauseMs` precedes each frame. */
export async function scriptedServer(frames: readonly Buffer[], ending?: Ending, pauseMs = 0) {
  const goAwayCodes: number[] = [];
  const server = createServer((socket) => {
    const rest = [...MESSAGE, ...TRAILERS];
    let hasResponded = false;
    const respond = async (): Promise<void> => {
      for (const bytes of pauseMs > 0 ? frames : [Buffer.concat(frames)]) {
        await sleep(pauseMs);
        socket.write(bytes);
      }
      hasResponded = true;
      if (ending === 'end') socket.end();
      if (ending === 'reset') socket.resetAndDestroy();
    };
    const reader = new FrameReader({
      closed: false,
      mustYield: false,
      onFrame(type, flags, id, chunk, start) {
        if (id === 1 && (flags & Flag.END_STREAM) !== 0) void respond();
        if (id > 1 && type === HEADERS) socket.write(last(SENT_AGAIN, id));
        if (type === GOAWAY) goAwayCodes.push(chunk.readUInt32BE(start + 4));
        if (type === PING && ending === 'trickle' && hasResponded) {
          socket.write(Buffer.from(rest.splice(0, 1)));
        }
      },
    });
    let prefaceBytes = CLIENT_PREFACE.length;
    socket.on('error', () => {}).write(settings());
    socket.on('data', (chunk: Buffer) => {
      reader.read(chunk.subarray(prefaceBytes), Number.POSITIVE_INFINITY);
      prefaceBytes = Math.max(0, prefaceBytes - chunk.length);
    });
  });
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return { endpoint: `127.0.0.1:${(server.address() as AddressInfo).port}`, goAwayCodes };
}

interface Response {
  readonly name: string;
  readonly frames: readonly Buffer[];
  readonly ending: Ending;
  /** A substring of our etcdctl's output. */
  readonly ours: string;
  /** A substring of the output of Go's etcdctl, if the two outputs are not identical. */
  readonly go: string | undefined;
}

function row(name: string, frames: Buffer[], ours: string, go?: string): Response {
  return { name, frames, ours, go, ending: undefined };
}
const closing = (...args: Parameters<typeof row>): Response => ({ ...row(...args), ending: 'end' });
const ignored = (name: string, bytes: Buffer) => row(name, [bytes, ...SUCCESS], 'OK');
function violation(name: string, bytes: Buffer, code: string, go?: string): Response {
  const text = `Unavailable desc = error reading from server: connection error: ${code}_ERROR`;
  return row(name, [bytes, ...SUCCESS], `${text} (`, go ?? text);
}

export const RESPONSES: readonly Response[] = [
  ignored('an unknown frame', frame(99, 0xff, 7, zeros(3))),
  ignored('an unknown setting', settings([99, 1])),
  ignored('a server that enables push', settings([2, 1])),
  ignored('PRIORITY on an idle stream', frame(PRIORITY, 0, 9, zeros(5))),
  ignored('an informational response', head({ ':status': '103' })),
  ignored('a graceful GOAWAY', Buffer.concat([goAway(MAX, 0), goAway(1, 0)])),
  row('a reset after the trailers', [...SUCCESS, reset(0)], 'OK'),
  row(
    'a content subtype',
    [head({ ...GRPC, 'content-type': 'application/grpc+proto' }), MESSAGE, TRAILERS],
    'OK',
  ),
  row('a status in the headers', [head({ ...GRPC, 'grpc-status': '5' }), MESSAGE, TRAILERS], 'OK'),

  closing('a closed connection', [], 'error reading from server: EOF'),
  {
    ...row('a reset connection', [], 'connection reset by peer', 'connection reset by peer'),
    ending: 'reset',
  },
  closing('GOAWAY', [goAway(1, 2)], 'prior goaway: code: INTERNAL_ERROR'),
  closing('GOAWAY with a reason', [goAway(1, 11, 'too_many_pings')], '"too_many_pings"'),
  closing(
    'GOAWAY with odd content',
    [goAway(1, 99, '\x1b[2J\n')],
    '0x63, debug data: "\\x1b[2J\\n"',
  ),
  closing('two GOAWAYs', [goAway(MAX, 0, 'max_age'), goAway(1, 0)], '"max_age"'),
  row('GOAWAY for an even stream', [goAway(2, 0), ...SUCCESS], 'even stream ID', 'OK'),
  ...[0, 1, 2, 3, 4, 5, 6, 9, 10, 11, 12, 13, 99].map((code) =>
    row(`RST_STREAM ${code}`, [reset(code)], 'stream terminated by RST_STREAM'),
  ),
  row('a cancellation', [reset(8)], 'Canceled desc = stream terminated', 'sent again'),
  // Whether Go retries depends on goroutine scheduling.
  row('a refusal after the headers', [HEAD, reset(7)], 'REFUSED_STREAM', 'code = '),

  row(
    'trailers only',
    [last({ ...GRPC, 'grpc-status': '5', 'grpc-message': 'n%C3%B6%' })],
    'NotFound desc = nö%',
  ),
  row(
    "a proxy's error page",
    [head(HTML), data(1, Buffer.from('<h1>\n'), Flag.END_STREAM)],
    '502 (Bad Gateway)',
  ),
  row(
    'an endless page',
    [head({ ...HTML, ':status': '200' }), data(1, Buffer.alloc(2000, 'x'))],
    '"text/html"',
  ),
  ...['400', '401', '403', '404', '429', '500', '503', '504'].map((status) =>
    row(`HTTP ${status}`, [last({ ':status': status })], `from server: ${status}`),
  ),
  row(
    'no content type',
    [head({ ':status': '200' }), MESSAGE, TRAILERS],
    'missing HTTP content-type',
  ),
  row('no HTTP status', [last({ a: 'b' })], 'missing HTTP status', 'missing HTTP status'),
  row('only an informational response', [last({ ':status': '100' })], 'must not have END_STREAM'),
  row('headers in the middle', [HEAD, MESSAGE, head({ 'grpc-status': '0' })], 'in the middle'),
  row('an upper-case header', [head({ ...GRPC, A: 'b' }), MESSAGE, TRAILERS], 'field name "A"'),
  row('a newline in a header', [head({ ...GRPC, a: '\n' }), MESSAGE, TRAILERS], 'field value'),
  row(
    'a pseudo-header in the trailers',
    [HEAD, MESSAGE, last({ ...GRPC, 'grpc-status': '0' })],
    '":status"',
    'OK',
  ),
  row('data before the headers', [MESSAGE, HEAD, TRAILERS], 'DATA before', 'OK'),
  row(
    'no trailers',
    [HEAD, MESSAGE, data(1, zeros(0), Flag.END_STREAM)],
    'without sending trailers',
  ),
  row('no status', [HEAD, MESSAGE, last({ a: 'b' })], 'no grpc-status', 'code = Unknown'),
  row(
    'a malformed status',
    [HEAD, last({ 'grpc-status': 'x' })],
    'malformed grpc-status',
    'malformed grpc-status',
  ),
  row('no message', [HEAD, TRAILERS], 'no response message', 'no response message'),
  row('two messages', [HEAD, MESSAGE, MESSAGE, TRAILERS], 'more than one', 'cardinality violation'),
  row('half a message', [HEAD, data(1, Buffer.of(0, 0, 0, 0, 9, 1)), TRAILERS], 'unexpected EOF'),
  row(
    'a compressed message',
    [HEAD, data(1, grpcMessage(zeros(0), 1)), TRAILERS],
    'compressed flag',
  ),
  row('an unknown message format', [HEAD, data(1, grpcMessage(zeros(0), 2)), TRAILERS], 'format 2'),

  violation('a huge frame', Buffer.alloc(9, 0xff), 'FRAME_SIZE', 'frame too large'),
  violation('a long RST_STREAM', frame(RST_STREAM, 0, 1, zeros(5)), 'FRAME_SIZE'),
  violation('a short setting', frame(SETTINGS, 0, 0, zeros(1)), 'FRAME_SIZE'),
  violation(
    'an acknowledgement with settings',
    frame(SETTINGS, Flag.ACK, 0, zeros(6)),
    'FRAME_SIZE',
  ),
  violation('a short PING', frame(PING, 0, 0, zeros(7)), 'FRAME_SIZE'),
  violation('a short GOAWAY', frame(GOAWAY, 0, 0, zeros(4)), 'FRAME_SIZE'),
  violation('a short PRIORITY', frame(PRIORITY, 0, 1, zeros(4)), 'FRAME_SIZE'),
  violation('a long WINDOW_UPDATE', frame(WINDOW_UPDATE, 0, 0, zeros(5)), 'FRAME_SIZE'),
  violation('DATA on stream 0', data(0, zeros(1)), 'PROTOCOL'),
  violation('HEADERS on stream 0', frame(HEADERS, Flag.END_HEADERS, 0), 'PROTOCOL'),
  violation('RST_STREAM on stream 0', frame(RST_STREAM, 0, 0, word(0)), 'PROTOCOL'),
  violation('SETTINGS on a stream', frame(SETTINGS, 0, 1), 'PROTOCOL'),
  violation('PING on a stream', frame(PING, 0, 1, zeros(8)), 'PROTOCOL'),
  violation('GOAWAY on a stream', frame(GOAWAY, 0, 1, zeros(8)), 'PROTOCOL'),
  violation('too much padding', data(1, Buffer.of(9), Flag.PADDED), 'PROTOCOL'),
  violation('a stray CONTINUATION', frame(CONTINUATION, Flag.END_HEADERS, 1), 'PROTOCOL'),
  violation('an interrupted header block', frame(HEADERS, 0, 1), 'PROTOCOL'),
  violation(
    'a bad header index',
    frame(HEADERS, Flag.END_HEADERS, 1, Buffer.of(0xff, 0x7f)),
    'COMPRESSION',
  ),
  violation('an empty WINDOW_UPDATE', frame(WINDOW_UPDATE, 0, 0, word(0)), 'PROTOCOL'),
  violation('a huge initial window', settings([4, MAX + 1]), 'FLOW_CONTROL'),
  violation('a window overflow', frame(WINDOW_UPDATE, 0, 0, word(MAX)), 'FLOW_CONTROL', 'OK'),
  violation('a tiny frame size', settings([5, 1]), 'PROTOCOL', 'OK'),
  violation('DATA on an idle stream', data(3, zeros(1)), 'PROTOCOL', 'OK'),
  violation('a push', frame(PUSH_PROMISE, Flag.END_HEADERS, 1, word(2)), 'PROTOCOL', 'OK'),
];
