/** Validates a server's frames against RFC 9113. A failed check throws a `ConnectionError`. */

import {
  ConnectionError,
  ErrorCode,
  Flag,
  FrameType,
  frameSizeError,
  protocolError,
  WINDOW_BYTES_MAX,
} from '../../../h2/frames.ts';

export const PING_BYTES = 8;
export const GOAWAY_BYTES = 8;
const PRIORITY_BYTES = 5;
const EXACT_BYTES: Readonly<Record<number, number>> = {
  [FrameType.PRIORITY]: PRIORITY_BYTES,
  [FrameType.RST_STREAM]: 4,
  [FrameType.PING]: PING_BYTES,
  [FrameType.WINDOW_UPDATE]: 4,
};
const OF_CONNECTION: readonly number[] = [FrameType.SETTINGS, FrameType.PING, FrameType.GOAWAY];
const TYPE_NAMES = new Map<number, string>(
  Object.entries(FrameType).map(([name, type]) => [type, name]),
);

/** Throws if a frame header is invalid. `nextId` is the client's lowest unused stream ID. */
export function checkFrame(
  type: number,
  flags: number,
  id: number,
  bytes: number,
  nextId: number,
): void {
  const name = TYPE_NAMES.get(type);
  if (name === undefined) return;
  if (type === FrameType.PUSH_PROMISE) throw protocolError('push is disabled');
  const isSettingsAck = type === FrameType.SETTINGS && (flags & Flag.ACK) !== 0;
  const exact = isSettingsAck ? 0 : (EXACT_BYTES[type] ?? bytes);
  if (bytes !== exact || (type === FrameType.GOAWAY && bytes < GOAWAY_BYTES))
    throw frameSizeError(name);
  if (type !== FrameType.WINDOW_UPDATE && OF_CONNECTION.includes(type) !== (id === 0)) {
    throw protocolError(`${name} on stream ${id}`);
  }
  if (id !== 0 && type !== FrameType.PRIORITY && (id % 2 === 0 || id >= nextId)) {
    throw protocolError(`${name} on an idle stream`);
  }
}

/** The payload of DATA or HEADERS, without padding and priority. */
export function contentOf(type: number, flags: number, payload: Buffer): Buffer {
  const isPadded = (flags & Flag.PADDED) !== 0;
  const hasPriority = type === FrameType.HEADERS && (flags & Flag.PRIORITY) !== 0;
  const start = (isPadded ? 1 : 0) + (hasPriority ? PRIORITY_BYTES : 0);
  if (payload.length < start) throw frameSizeError('a frame');
  const end = payload.length - (isPadded ? payload.readUInt8(0) : 0);
  if (end < start) throw protocolError('too much padding');
  return payload.subarray(start, end);
}

export function checkedWindow(bytes: number): number {
  if (bytes <= WINDOW_BYTES_MAX) return bytes;
  throw new ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, 'window too large');
}
