/**
 * Marks the requests that the client makes by itself, so that the test kit can keep a fault for the
 * test's own call. Servers ignore the marks.
 */

/** The header of a call or stream that no caller is waiting for. */
export const BACKGROUND_HEADER = 'etcd-node-background';
/** The header of a stream that is used for one request, and is over once that is answered. */
export const SINGLE_REQUEST_HEADER = 'etcd-node-single-request';

/** Watches share a stream, so each request is marked: it begins with the unknown field 2047. */
const MARK = Uint8Array.of(0xf8, 0x7f, 1);

export function markedAsBackground(request: Uint8Array): Uint8Array {
  return Buffer.concat([MARK, request]);
}

export function isMarkedAsBackground(request: Uint8Array): boolean {
  return MARK.every((byte, i) => request[i] === byte);
}
