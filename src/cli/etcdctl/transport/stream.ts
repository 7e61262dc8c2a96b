/** The client's side of one HTTP/2 stream: its send queue and its flow-control windows. */

import type { Stop } from '../../../base/ports.ts';
import { ErrorCode } from '../../../h2/frames.ts';
import type { HeaderField } from '../../../h2/hpack-static-table.ts';
import type { Failure } from './failures.ts';

/** Limit: the receive window, which bounds the bytes received but not yet consumed. */
export const WINDOW_BYTES: number = 4 * 1024 * 1024;

export type Headers = readonly (readonly [name: string, value: string])[];

/** None of these callbacks is called once the stream's owner has called `close`. */
export interface StreamEvents {
  onHeaders(fields: readonly HeaderField[], isLast: boolean): void;
  onData(chunk: Buffer): void;
  onEnd(): void;
  onReset(failure: Failure): void;
}

/** The part of `Session` that a stream uses. */
export interface StreamSession {
  flush(stream: Stream): void;
  grant(id: number, bytes: number): void;
  remove(stream: Stream, code: ErrorCode): void;
}

export class Stream {
  readonly events: StreamEvents;
  readonly unsent: { bytes: Buffer; readonly onSent: Stop | undefined }[] = [];
  /** The stream's session, or null before the stream is opened and after it is closed. */
  carrier: StreamSession | null = null;
  /** The stream ID, which is 0 until the headers are sent. */
  id = 0;
  sendWindow = 0;
  /** Bytes received since the last WINDOW_UPDATE. */
  receivedBytes = 0;
  sending: 'open' | 'ending' | 'ended' = 'open';
  isRemoteEnded = false;

  constructor(events: StreamEvents) {
    this.events = events;
  }

  write(bytes: Buffer, onSent: Stop | undefined): void {
    if (this.carrier === null || this.sending !== 'open') return;
    this.unsent.push({ bytes, onSent });
    this.carrier.flush(this);
  }

  end(): void {
    if (this.sending !== 'open') return;
    this.sending = 'ending';
    this.carrier?.flush(this);
  }

  /**
   * Sends WINDOW_UPDATE if a quarter of the receive window is used. Call it once all received data
   * has been consumed.
   */
  replenish(): void {
    if (this.receivedBytes < WINDOW_BYTES / 4) return;
    this.carrier?.grant(this.id, this.receivedBytes);
    this.receivedBytes = 0;
  }

  /** Closes the stream. Sends RST_STREAM with `code` if it is still open in either direction. */
  close(code: ErrorCode = this.isRemoteEnded ? ErrorCode.NO_ERROR : ErrorCode.CANCEL): void {
    const { carrier } = this;
    this.carrier = null;
    carrier?.remove(this, code);
  }
}
