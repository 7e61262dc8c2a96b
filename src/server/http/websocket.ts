/**
 * Gateway streams over WebSocket, as in etcd's WebSocket proxy. Each client message is appended to
 * the request body, and each response line is sent as a message.
 *
 * Nothing here depends on which RPC is called. The `ws` library handles the framing (RFC 6455),
 * except for the header of a long response.
 */

import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import type { WebSocket } from 'ws';
import type { Boundary } from '../../base/boundary.ts';
import { detached } from '../../base/copy-pool.ts';
import type { EtcdError } from '../../base/errors.ts';
import { requestMemory } from '../../base/flow/memory-budget.ts';
import type { CallAccount } from '../../base/flow/response-memory.ts';
import { limits } from '../../base/limits.ts';
import { unsandboxed } from '../../base/unsandboxed.ts';
import { streamErrorBody } from './gateway-errors.ts';
import { UnsentLines } from './http-exchange.ts';
import type { LineSink } from './json-lines.ts';
import { WEB_UI_QUERY } from './web-ui.ts';

const CLOSE_NORMAL = 1000;
const FINAL_TEXT_FRAME = 0x81;
/** The header size of a client's ping or pong frame, including the masking key. */
const CONTROL_HEAD_BYTES = 6;
const LINE_BREAK = Buffer.from('\n');
/**
 * The maximum number of fragments per message. Each has about 250 bytes of untracked overhead, and
 * this limit keeps the total below what a connection may buffer for request headers.
 */
const FRAMES_MAX = 256;

interface MessageTarget {
  /** Appends bytes to the request body. */
  push(bytes: Buffer): void;
  /** Called once, when the WebSocket closes. */
  close(): void;
}

export function isWebSocket({ method, headers }: IncomingMessage): boolean {
  return (
    method === 'GET' &&
    headers.upgrade?.toLowerCase() === 'websocket' &&
    headers['sec-websocket-version'] === '13' &&
    headers['sec-websocket-key'] !== undefined
  );
}

/**
 * Browsers cannot set headers on a WebSocket. As in etcd, the token is therefore read from a cookie
 * or, failing that, from the subprotocol. The web UI sets no cookie, so one that comes with its
 * requests belongs to another application on the host.
 */
export function webSocketToken({ headers, url }: IncomingMessage): string | null {
  const cookie = /(?:^|;\s*)token=([^;]*)/.exec(headers.cookie ?? '')?.[1];
  if (cookie !== undefined && !url?.endsWith(WEB_UI_QUERY)) return `Bearer ${cookie}`;
  const token = /Bearer,(.*)/.exec(headers['sec-websocket-protocol'] ?? '')?.[1];
  return token === undefined ? null : `Bearer ${token.trim()}`;
}

interface WebSocketOptions {
  readonly messageBytesMax: number;
  readonly boundary: Boundary;
  readonly account: CallAccount;
  /** Whether error bodies have only the fields of etcd 3.7, and not those of older versions. */
  readonly isStrict: boolean;
}

/** Completes the WebSocket handshake, and passes messages to the target that `open` returns. */
export function acceptWebSocket(
  request: IncomingMessage,
  socket: Duplex,
  head: Buffer,
  { messageBytesMax, boundary, isStrict, account }: WebSocketOptions,
  open: (sink: LineSink) => MessageTarget,
): void {
  const isBearer = request.headers['sec-websocket-protocol']?.startsWith('Bearer') === true;
  // The type definitions of `ws` lack some of these options, so TypeScript would reject them as an
  // object literal in the constructor call.
  const options = {
    noServer: true,
    clientTracking: false,
    maxPayload: messageBytesMax,
    maxFragments: FRAMES_MAX,
    closeTimeout: limits.closeGraceMs,
    handleProtocols: (): string | false => (isBearer ? 'Bearer' : false),
    // etcd's proxy does not validate UTF-8 either. Invalid text is left to the JSON parser.
    skipUTF8Validation: true,
  };
  const begin = (client: WebSocket): void => {
    detachWrites(socket);
    const target = open(linesOf(client, socket, account, isStrict));
    // `ws` buffers a message until it is complete, so charge those bytes to the budget for partial
    // requests. Each chunk is counted before `ws` sees it.
    let unfinished = 0;
    const hold = requestMemory.share(() => client.terminate());
    const count = (bytes: number): void => {
      unfinished = Math.max(0, unfinished + bytes);
      if (!socket.destroyed) hold(unfinished);
    };
    socket.prependListener('data', (chunk: Buffer) => count(chunk.length));
    socket.once('close', () => hold(0));
    const guard = (work: () => void): void =>
      boundary.call('websocket', work, () => client.terminate());
    client.on('message', (message: Buffer) => {
      count(-unfinished);
      // As in etcd, a newline is appended to each message.
      guard(() => {
        target.push(message);
        target.push(LINE_BREAK);
      });
    });
    for (const control of ['ping', 'pong'] as const) {
      client.on(control, (payload) => count(-CONTROL_HEAD_BYTES - payload.length));
    }
    // `ws` responds to protocol errors itself, and a lost client is not worth reporting.
    client.on('error', () => undefined);
    client.once('close', () => guard(() => target.close()));
  };
  // The client may disconnect before `ws` has installed its own error listener.
  socket.on('error', () => undefined);
  const upgrade = async (): Promise<void> => {
    // Load `ws` on first use, because it would add several milliseconds to every startup.
    const { WebSocketServer } = unsandboxed<typeof import('ws')>('ws') ?? (await import('ws'));
    new WebSocketServer(options).handleUpgrade(request, socket, head, begin);
  };
  boundary.call('websocket', upgrade, () => socket.destroy());
}

/**
 * Makes `socket` copy small views of larger buffers before it queues them. `ws` allocates frame
 * headers from Node's Buffer pool, so a header queued for a slow client would pin a whole slab.
 */
function detachWrites(socket: Duplex): void {
  const write = socket.write.bind(socket);
  socket.write = (chunk: string | Buffer, ...rest: unknown[]) =>
    write(typeof chunk === 'string' ? chunk : detached(chunk), ...(rest as []));
}

/** The header of a text frame of at least 126 bytes. `ws` only frames a single buffer. */
function longFrameHeader(bytes: number): Buffer {
  if (bytes <= 0xffff) return Buffer.of(FINAL_TEXT_FRAME, 126, bytes >> 8, bytes & 0xff);
  const header = Buffer.of(FINAL_TEXT_FRAME, 127, 0, 0, 0, 0, 0, 0, 0, 0);
  header.writeBigUInt64BE(BigInt(bytes), 2);
  return header;
}

function linesOf(
  client: WebSocket,
  socket: Duplex,
  account: CallAccount,
  isStrict: boolean,
): LineSink {
  const unsent = new UnsentLines(account, socket);
  const sendWhole = (text: string | Buffer): void =>
    unsent.write(text, (piece, done) => client.send(piece, { binary: false }, done));
  // etcd: each response is one frame, and some clients cannot join fragments.
  const send: LineSink['send'] = (line) => {
    if (client.readyState !== client.OPEN) return;
    if (typeof line === 'string') return sendWhole(line.trimEnd());
    const bytes = line.reduce((sum, { length }) => sum + length, 0) - 1;
    if (bytes < limits.sharedPieceBytesMin) return sendWhole(detached(Buffer.concat(line, bytes)));
    // Shared buffers follow the header without a copy. Without compression, `ws` queues nothing
    // itself, so its frames keep their order with these.
    socket.cork();
    socket.write(longFrameHeader(bytes));
    for (const [i, piece] of line.entries()) {
      const payload = i === line.length - 1 ? piece.subarray(0, -1) : piece;
      unsent.write(payload, (chunk, done) => socket.write(chunk, done));
    }
    socket.uncork();
  };
  return {
    send,
    get bufferedBytes() {
      return client.bufferedAmount;
    },
    onDrain: (fn) => unsent.onDrain(fn),
    end(error: EtcdError | null) {
      if (error !== null) send(JSON.stringify({ error: streamErrorBody(error, isStrict) }));
      client.close(CLOSE_NORMAL);
    },
  };
}
