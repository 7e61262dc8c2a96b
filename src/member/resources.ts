/** The resources that a member holds until it stops. They are released once, last one first. */

import { errorMessage, rethrowFirst } from '../base/errors.ts';
import type { Settings } from '../config/flags.ts';
import { closingFields } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { StopMode } from './supervisor.ts';

export class MemberResources {
  readonly stack = new AsyncDisposableStack();
  /** The mode that the first call of `close` has asked for. */
  stopMode: StopMode = 'alone';
  readonly #config: Settings;
  readonly #log: Log;
  #closed: Promise<void> | null = null;

  constructor(config: Settings, log: Log) {
    this.#config = config;
    this.#log = log;
  }

  /** Releases everything, even if a step fails, and then rejects with the first failure. */
  close(stopMode: StopMode = 'alone'): Promise<void> {
    if (this.#closed !== null) return this.#closed;
    this.stopMode = stopMode;
    // The first release runs at once, and may call this method again.
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#closed = promise;
    resolve(this.#release());
    return promise;
  }

  /** Like `close`, but only logs a failure, so that it does not hide why the start has failed. */
  closeAfterFailure(): Promise<void> {
    return this.close().catch((error: unknown) =>
      this.#log.warn('failed while closing', { error: errorMessage(error) }),
    );
  }

  /** As in etcd, both messages are also logged after a failed start. */
  async #release(): Promise<void> {
    const fields = closingFields(this.#config);
    this.#log.info('closing etcd server', fields);
    await this.stack.disposeAsync().catch(rethrowFirst);
    this.#log.info('closed etcd server', fields);
  }
}
