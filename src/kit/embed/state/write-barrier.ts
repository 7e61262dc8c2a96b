/** Makes clients' writes wait while the kit writes a seed, or rewinds the keys. */

import type { Stop } from '../../../base/ports.ts';
import type { RpcGate } from '../../../server/calls/rpc-gate.ts';
import { Pause } from '../faults/pause.ts';

const WRITES = new Set('Put DeleteRange Txn LeaseRevoke Unlock Proclaim Resign'.split(' '));
/** These methods write and may then block indefinitely, so a rewind does not wait for them. */
const BLOCKING_WRITES = new Set(['Lock', 'Campaign']);

export class WriteBarrier {
  readonly #pause = new Pause();
  #inFlight = 0;

  /** Whether a write has passed the barrier and has no outcome yet. */
  get isBusy(): boolean {
    return this.#inFlight > 0;
  }

  /** Blocks new writes until the returned function is called. */
  close(): Stop {
    const fault = this.#pause.begin();
    return () => fault.clear();
  }

  gate(inner: RpcGate): RpcGate {
    const finished = (): void => void this.#inFlight--;
    const writes = this.#pause.gate({
      ...inner,
      unary: (method, request, caller) => {
        const response = inner.unary(method, request, caller);
        if (response instanceof Promise && WRITES.has(method.name)) {
          this.#inFlight++;
          response.then(finished, finished);
        }
        return response;
      },
    });
    return {
      ...inner,
      unary(method, request, caller) {
        const isWrite = WRITES.has(method.name) || BLOCKING_WRITES.has(method.name);
        return (isWrite ? writes : inner).unary(method, request, caller);
      },
    };
  }
}
