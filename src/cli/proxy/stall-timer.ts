/** Notices that the client of a stream has stopped reading, while the stream waits to send more. */

import type { CallAccount } from '../../base/flow/response-memory.ts';
import { limits } from '../../base/limits.ts';
import type { Clock, Stop } from '../../base/ports.ts';

/** A stall takes this many checks in a row, which a pause of the member cannot cause. */
const CHECKS = 10;

interface WaitingStream {
  readonly output: { readonly bufferedBytes: number };
  readonly account: CallAccount | undefined;
  isWaiting(): boolean;
  onStall(): void;
}

export class StallTimer {
  readonly #clock: Clock;
  readonly #stream: WaitingStream;
  #stop: Stop | null = null;

  /** Sockets run in real time, so `clock` must advance even if a test stops the member's clock. */
  constructor(clock: Clock, stream: WaitingStream) {
    this.#clock = clock;
    this.#stream = stream;
  }

  /** Checks the client regularly, until it has stalled or the stream waits no more. */
  start(): void {
    if (this.#stop !== null) return;
    const { output, account } = this.#stream;
    let { bufferedBytes } = output;
    let progressMs = account?.progressMs;
    let idleChecks = 0;
    this.#stop = this.#clock.every(limits.watchStallMs / CHECKS, () => {
      const hasRead = output.bufferedBytes < bufferedBytes || account?.progressMs !== progressMs;
      bufferedBytes = output.bufferedBytes;
      progressMs = account?.progressMs;
      idleChecks = !hasRead && this.#hasUnread() ? idleChecks + 1 : 0;
      if (idleChecks === CHECKS) this.#stream.onStall();
      if (idleChecks === CHECKS || !this.#stream.isWaiting()) this.stop();
    });
  }

  stop(): void {
    this.#stop?.();
    this.#stop = null;
  }

  /** Other streams of the connection count, because this one may be waiting for their memory. */
  #hasUnread(): boolean {
    const { output, account } = this.#stream;
    if (account?.isConverting === true) return false;
    return output.bufferedBytes > 0 || (account?.connection.unreadBytes ?? 0) > 0;
  }
}
