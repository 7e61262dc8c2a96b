/**
 * Streams of the JSON gateway over WebSocket, as etcd's proxy does it: a message from the client is
 * text of the request body, and each line of the answer is a message to the client.
 *
 * It knows no method; the frames of RFC 6455 are the business of a library.
 */

import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import type { WebSocket } from 'ws';
import type { Boundary } from '../../base/boundary.ts';
import type { EtcdError } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { requestMemory } from '../../base/memory-budget.ts';
import { unsandboxed } from '../../base/unsandboxed.ts';
import { streamErrorBody } from './gateway-errors.ts';
import type { LineSink } from './gateway-stream.ts';

const CLOSE_NORMAL = 1000;
/** Of a ping or pong that a client sends. */
const CONTROL_HEAD_BYTES = 6;
const LINE_BREAK = Buffer.from('\n');
/**
 * Frames of one message. Each takes some 250 bytes beyond its own, which nothing counts: so many
 * take no more than a connection may keep of the head of a request.
 */
const FRAMES_MAX = 256;

/** Where the client's messages go. */
export interface MessageTarget {
  /** A part of the request body. */
  push(bytes: Buffer): void;
  /** The client is gone, or wants no more answers; called once. */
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
 * etcd: browsers can set no header here, so the token comes as a protocol or as a cookie, of which
 * the cookie counts.
 */
export function webSocketToken({ headers }: IncomingMessage): string | null {
  const cookie = /(?:^|;\s*)token=([^;]*)/.exec(headers.cookie ?? '')?.[1];
  if (cookie !== undefined) return `Bearer ${cookie}`;
  const token = /Bearer,(.*)/.exec(headers['sec-websocket-protocol'] ?? '')?.[1];
  return token === undefined ? null : `Bearer ${token.trim()}`;
}

export interface WebSocketOptions {
  readonly messageBytesMax: number;
  readonly boundary: Boundary;
}

/** Answers the handshake. What the client sends from then on goes to whatever `open` returns. */
export function acceptWebSocket(
  request: IncomingMessage,
  socket: Duplex,
  head: Buffer,
  { messageBytesMax, boundary }: WebSocketOptions,
  open: (sink: LineSink) => MessageTarget,
): void {
  const isBearer = request.headers['sec-websocket-protocol']?.startsWith('Bearer') === true;
  // The types do not know all of them yet.
  const options = {
    noServer: true,
    clientTracking: false,
    maxPayload: messageBytesMax,
    maxFragments: FRAMES_MAX,
    closeTimeout: limits.closeGraceMs,
    handleProtocols: (): string | false => (isBearer ? 'Bearer' : false),
    // etcd's proxy takes any text; what is none fails as JSON.
    skipUTF8Validation: true,
  };
  const begin = (client: WebSocket): void => {
    const target = open(linesOf(client, socket));
    // Messages are put together before they are handed on; until then they count as requests of
    // which only a part has arrived. A chunk is counted before the library looks at it.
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
      // etcd: a line break follows each message.
      guard(() => {
        target.push(message);
        target.push(LINE_BREAK);
      });
    });
    for (const control of ['ping', 'pong'] as const) {
      client.on(control, (payload) => count(-CONTROL_HEAD_BYTES - payload.length));
    }
    // What breaks the protocol is answered by the library, and a client that vanishes is no event.
    client.on('error', () => undefined);
    client.once('close', () => guard(() => target.close()));
  };
  // Until the library listens, a client may vanish.
  socket.on('error', () => undefined);
  const upgrade = async (): Promise<void> => {
    // Loaded with the first of these clients: it would take several milliseconds of each start.
    const { WebSocketServer } = unsandboxed<typeof import('ws')>('ws') ?? (await import('ws'));
    new WebSocketServer(options).handleUpgrade(request, socket, head, begin);
  };
  boundary.call('websocket', upgrade, () => socket.destroy());
}

function linesOf(client: WebSocket, socket: Duplex): LineSink {
  const send = (line: string): void => {
    if (client.readyState === client.OPEN) client.send(line.trimEnd());
  };
  return {
    send,
    get bufferedBytes() {
      return client.bufferedAmount;
    },
    onDrain(fn) {
      socket.once('drain', fn);
    },
    end(error: EtcdError | null) {
      if (error !== null) send(JSON.stringify({ error: streamErrorBody(error) }));
      client.close(CLOSE_NORMAL);
    },
  };
}
