/**
 * grpc-go's client estimates bandwidth with a PING whenever data arrives and no PING is outstanding
 * (`bdp_estimator.go`). With small responses, that doubles the packets and system calls on both
 * sides. Delaying the acknowledgement suppresses further pings. The client uses the estimate only
 * to enlarge its windows, so we acknowledge as soon as the traffic could need larger ones.
 */

import { Flag } from './frames.ts';
import type { Output } from './output.ts';

const PAYLOAD = Buffer.from([2, 4, 16, 16, 9, 14, 7, 7]);
/**
 * A delayed PING acknowledgement is sent once this many bytes have followed the previous one. That
 * is early enough: grpc-go enlarges its 64 KiB windows only if 2/3 of that size arrives between a
 * PING and its acknowledgement.
 */
const HELD_BYTES_MAX = 16 * 1024;

export class BandwidthPings {
  readonly #output: Pick<Output, 'ping' | 'totalBytes'>;
  #isHeld = false;
  #acknowledgedAtBytes = 0;

  constructor(output: Pick<Output, 'ping' | 'totalBytes'>) {
    this.#output = output;
  }

  /** Acknowledges a PING. Only the acknowledgement of a bandwidth probe may be delayed. */
  acknowledge(payload: Uint8Array): void {
    if (this.#isHeld || !PAYLOAD.equals(payload)) {
      this.#output.ping(Flag.ACK, payload);
      return;
    }
    this.#isHeld = true;
    this.releaseIfBusy();
  }

  releaseIfBusy(): void {
    if (this.#output.totalBytes - this.#acknowledgedAtBytes >= HELD_BYTES_MAX) this.release();
  }

  /** Sends the delayed acknowledgement. The connection calls it on each tick to bound the delay. */
  release(): void {
    if (!this.#isHeld) return;
    this.#isHeld = false;
    this.#output.ping(Flag.ACK, PAYLOAD);
    this.#acknowledgedAtBytes = this.#output.totalBytes;
  }
}
