/**
 * The port to the kernel's send buffers, which hold what a member has written to a socket until the
 * client reads it. `platform/send-buffers.ts` implements it.
 */

/** The send buffer of one connection. */
export interface SendBuffer {
  /** How many more bytes may be written now. */
  room(): number;
  /** Calls `fn` once, when there is room again. A later call replaces `fn`. */
  onRoom(fn: () => void): void;
  wrote(bytes: number): void;
  /** Whether the connection waits for room although its client, as far as is known, still reads. */
  isHeldBack(): boolean;
  /** Makes the kernel discard the unsent bytes, which closing the socket would not do. */
  abort(): void;
}

/** The client connection that writes to a send buffer. */
export interface SendBufferOwner {
  /** Called when the client has taken bytes from the buffer. */
  moved(): void;
  /** Must close the connection, whose client leaves `bytes` unread and keeps others waiting. */
  stalled(bytes: number): void;
}

export interface SendBuffers {
  /** The number of connections whose clients read, and that wait for room. */
  readonly waiting: number;
  /** The time of real sockets, which a test cannot advance. */
  monotonic(): number;
  track(socket: object, owner: SendBufferOwner): SendBuffer;
}

function ignore(): void {}

/** For a connection that is not TCP, and for a process without a memory limit. */
export const UNLIMITED_SEND_BUFFER: SendBuffer = {
  room: () => Number.POSITIVE_INFINITY,
  onRoom: ignore,
  wrote: ignore,
  isHeldBack: () => false,
  abort: ignore,
};
