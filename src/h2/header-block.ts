/**
 * Reassembles a header block from HEADERS and CONTINUATION frames.
 *
 * Limit: too many bytes or frames close the connection with ENHANCE_YOUR_CALM.
 */

import { detached } from '../base/copy-pool.ts';
import { limits } from '../base/limits.ts';
import { ConnectionError, ErrorCode } from './frames.ts';

export class HeaderBlock {
  readonly streamId: number;
  readonly endStream: boolean;
  readonly #parts: Buffer[] = [];
  #bytes = 0;

  constructor(streamId: number, endStream: boolean) {
    this.streamId = streamId;
    this.endStream = endStream;
  }

  add(part: Buffer): void {
    this.#bytes += part.length;
    if (
      this.#parts.length > limits.h2ContinuationsMax ||
      this.#bytes > limits.h2HeaderBlockBytesMax
    ) {
      throw new ConnectionError(ErrorCode.ENHANCE_YOUR_CALM, 'header block too large');
    }
    this.#parts.push(detached(part));
  }

  joined(): Buffer {
    return Buffer.concat(this.#parts);
  }
}
