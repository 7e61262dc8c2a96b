/**
 * Marks the client's background requests, such as lease renewals, so that they do not consume a
 * fault that a test injected for its own call. Only the test kit reads the markers.
 */

/** Marks a call or stream that the application is not waiting for. */
export const BACKGROUND_HEADER = 'etcd-node-background';
/** Marks a stream that carries only one request and its response. */
export const SINGLE_REQUEST_HEADER = 'etcd-node-single-request';
/** Identifies all attempts of one call, and all watch streams, of one of the kit's own clients. */
export const CALL_ID_HEADER = 'etcd-node-call-id';
/** Marks a call of such a client whose caller cannot notice a retry, even after a lost response. */
export const SILENT_RETRY_HEADER = 'etcd-node-silent-retry';

/** How the retries of a call appear to the application. */
export interface RetryTraits {
  /** A retry has no further effect, and returns the same result. */
  readonly retriesSilently?: boolean;
  /** Calls with the same series are attempts of one operation, such as a lease's renewals. */
  readonly series?: string;
}

/**
 * The prefix that marks one request as a background request: protobuf field 2047, which servers
 * ignore as unknown. A header would not do, because many watches share one stream.
 */
const BACKGROUND_MARKER = Uint8Array.of(0xf8, 0x7f, 1);

export function markedAsBackground(request: Uint8Array): Uint8Array {
  return Buffer.concat([BACKGROUND_MARKER, request]);
}

export function isMarkedAsBackground(request: Uint8Array): boolean {
  return BACKGROUND_MARKER.every((byte, i) => request[i] === byte);
}
