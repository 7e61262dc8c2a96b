/** One attempt of a test with its etcd, under `test` as under `useEtcd`. */

import type { Skip } from '../../embedded-only/skip.ts';
import type { EtcdCluster } from '../cluster.ts';
import { printFailure, type Started } from '../fixture.ts';
import type { Etcd } from '../member.ts';
import { attributedTo } from './declaration.ts';

export class Attempt<Running extends Started<Etcd | EtcdCluster>> {
  readonly starting: Promise<Running>;
  started: Running | undefined;
  isSkipped = false;
  readonly #name: string;
  readonly #origin: Error;
  #hasFailed = false;

  /**
   * The stack of `origin` leads to the line of the test that asked for etcd. `skip` is null if the
   * runner cannot skip this test, which then fails instead. `failure` returns an error that the
   * runner already knows of.
   */
  constructor(
    name: string,
    origin: Error,
    start: (skip: Skip) => Promise<Running>,
    skip: Skip | null,
    failure: () => unknown = () => undefined,
  ) {
    this.#name = name;
    this.#origin = origin;
    this.starting = attributedTo(origin, async () => {
      this.started = await start((reason) => {
        // A refusal during the cleanup must not turn a failed test into a skipped one.
        this.report(failure());
        if (this.#hasFailed) return;
        this.isSkipped = skip !== null;
        skip?.(reason);
      });
      return this.started;
    });
  }

  /** Prints the logs, once, if there is a failure. */
  report(failure: unknown): void {
    if (failure === undefined || this.started === undefined || this.#hasFailed || this.isSkipped)
      return;
    this.#hasFailed = true;
    printFailure(this.started.logs(), this.#name, failure);
  }

  /** Rejects if the test has not failed, and a fault has tested nothing. */
  async check(): Promise<void> {
    if (this.#hasFailed || this.isSkipped) return;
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
