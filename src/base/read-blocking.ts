/** Synchronous reads that work even if Node or another process made the descriptor non-blocking. */

import { readSync } from 'node:fs';
import { errorCode } from './errors.ts';

const RETRY_MS = 1;
const CHUNK_BYTES = 64 * 1024;

/** Like `readSync`, but retries on EAGAIN until data arrives. Returns 0 at the end of the file. */
export function readBlocking(descriptor: number, buffer: Buffer): number {
  for (;;) {
    try {
      return readSync(descriptor, buffer);
    } catch (error) {
      if (errorCode(error) !== 'EAGAIN') throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, RETRY_MS);
    }
  }
}

/** Reads until end of file. Returns null if there are more than `bytesMax` bytes. */
export function readToEnd(descriptor: number, bytesMax: number): Buffer | null {
  const buffer = Buffer.allocUnsafe(CHUNK_BYTES);
  const chunks: Buffer[] = [];
  for (let total = 0; total <= bytesMax;) {
    const length = readBlocking(descriptor, buffer);
    if (length === 0) return Buffer.concat(chunks);
    chunks.push(Buffer.from(buffer.subarray(0, length)));
    total += length;
  }
  return null;
}
