/** The transport's interface to gRPC handlers. Messages are opaque bytes at this level. */

import type { Code } from '../base/errors.ts';
import type { CallAccount } from '../base/flow/response-memory.ts';
import type { Message } from '../base/message.ts';

/** Request headers by lower-case name. Immutable, since calls with equal headers may share them. */
export interface Metadata {
  /** Returns the first value as latin1. A value whose name ends in `-bin` is base64-decoded. */
  get(name: string): string | undefined;
  has(name: string): boolean;
}

/**
 * One gRPC call. Set the handlers in `onCall`, before any message arrives. Once the call is
 * `cancelled`, sends are silently ignored.
 *
 * Neither side may modify a message after passing it on, so both may retain it. A received message
 * may pin the socket's read buffer (up to 64 KiB), so copy small parts that are kept for long.
 */
export interface GrpcCall {
  /** `/package.Service/Method`, as the client sent it. */
  readonly path: string;
  readonly metadata: Metadata;
  /** Address and port of the client, as Go prints them. */
  readonly peer: string;
  /** The common name of the client's certificate, or '' if it is absent or not used for auth. */
  readonly commonName: string;
  /** The `grpc-timeout` header's value, if any. The transport cancels the call when it expires. */
  readonly timeoutMs: number | null;
  readonly cancelled: boolean;
  readonly account: CallAccount;
  /** Response bytes queued on this call and not yet written to the connection. */
  readonly bufferedBytes: number;
  /**
   * The status with which the call fails if the request ends in the middle of a message. The
   * default is Internal, and unary handlers change it to Unknown, both as in etcd.
   */
  truncatedCode: Code;
  /** Called with each complete, decompressed request message. */
  onMessage: (message: Uint8Array) => void;
  onHalfClose: () => void;
  /**
   * Called if the call is aborted by a client reset, its deadline, a lost connection, an invalid
   * request or a memory budget. It is called at most once, and never after `end` or `reply`.
   */
  onCancel: () => void;
  /** Called when messages that had to wait have all been sent, unless the call has ended. */
  onDrain: () => void;
  /** Sends a message. Returns false if cancelled, or if the caller should wait for `onDrain`. */
  send(message: Message): boolean;
  /** Sends a unary response and ends the call with status OK. */
  reply(message: Message): void;
  /** Ends the call with this status, once the queued messages have been sent. */
  end(code: Code, message: string): void;
  /** Stops sending WINDOW_UPDATE for this stream. Data within the current window still arrives. */
  pause(): void;
  resume(): void;
}
