/** One attempt of a test with its etcd, under `test` as under `useEtcd`. */

import type { EtcdCluster } from '../cluster.ts';
import { printFailure, type Started } from '../fixture.ts';
import type { Etcd } from '../member.ts';
import { attributedTo } from './declaration.ts';

export class Attempt<Running extends Started<Etcd | EtcdCluster>> {
  readonly starting: Promise<Running>;
  started: Running | undefined;
  readonly #name: string;
  readonly #origin: Error;
  #hasFailed = false;

  /** The stack of `origin` leads to the line of the test that asked for etcd. */
  constructor(name: string, origin: Error, start: () => Promise<Running>) {
    this.#name = name;
    this.#origin = origin;
    this.starting = attributedTo(origin, async () => {
      this.started = await start();
      return this.started;
    });
  }

  /** Prints the logs, once, if there is a failure. */
  report(failure: unknown): void {
    if (failure === undefined || this.started === undefined || this.#hasFailed) return;
    this.#hasFailed = true;
    printFailure(this.started.logs(), this.#name, failure);
  }

  /** Rejects if the test has not failed, and a fault has tested nothing. */
  async check(): Promise<void> {
    if (this.#hasFailed) return;
    try {
      await attributedTo(this.#origin, () => this.started?.checkFaults());
    } catch (error) {
      this.report(error);
      throw error;
    }
  }

  /** Resolves once etcd has started, or with undefined after a failed start, which fails the test. */
  settled(): Promise<Running | undefined> {
    return this.starting.catch(() => undefined);
  }
}
