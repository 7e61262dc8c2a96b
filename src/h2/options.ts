/** The options and the public interface of an HTTP/2 connection. */

import type { Duplex } from 'node:stream';
import type { Boundary } from '../base/boundary.ts';
import type { FairQueue } from '../base/flow/fair-queue.ts';
import type { ResponseMemory } from '../base/flow/response-memory.ts';
import type { GrpcCall } from './grpc-call.ts';
import type { KeepaliveOptions } from './keepalive.ts';
import type { Address } from './peer-name.ts';
import type { PlainExchange } from './plain-exchange.ts';

/** The socket interface that the transport needs. `net.Socket` and `TLSSocket` satisfy it. */
export interface Http2Socket extends Duplex, Address {}

export interface Http2Options {
  readonly onCall: (call: GrpcCall) => void;
  /** How much a call of this method counts towards `h2StreamsTotalMax`. The default is 1. */
  readonly callWeight?: (path: string) => number;
  /** Handles non-gRPC requests. If absent, they are rejected. */
  readonly onPlain?: (exchange: PlainExchange) => void;
  /** Called once, after the connection has closed and its open calls have been cancelled. */
  readonly onClose: (connection: Http2Connection) => void;
  readonly monotonic: () => number;
  /** Calls `fn` after yielding to the event loop. */
  readonly defer: (fn: () => void) => void;
  /** Schedules the parsing of input fairly across connections. */
  readonly fairQueue: Pick<FairQueue, 'createFlow' | 'take' | 'wait' | 'waiting'>;
  readonly boundary: Boundary;
  readonly responses: ResponseMemory;
  readonly messageBytesMax: number;
  readonly maxConcurrentStreams: number;
  readonly headerBytesMax: number;
  /** `send` returns false when a call has buffered more than this. */
  readonly callBufferedBytesMax: number;
  readonly keepalive: KeepaliveOptions;
}

export interface Http2Connection {
  readonly peer: string;
  readonly streamCount: number;
  /** Starts a graceful shutdown: sends GOAWAY, and closes once the last call has finished. */
  goaway(): void;
  /** Closes the connection immediately and cancels its open calls. */
  destroy(): void;
  /** Drives deadlines, keepalive and shutdown timeouts. Call it a few times per second. */
  tick(nowMs: number): void;
}
