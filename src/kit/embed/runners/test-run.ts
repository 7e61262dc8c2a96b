/** Runs one attempt of a test with its etcd under Jest or `node:test`, which lack fixtures. */

import { ValueError } from '../../../base/value-error.ts';
import type { EtcdCluster } from '../cluster.ts';
import {
  type ClusterFixture,
  type Fixture,
  type Started,
  startLogged,
  startLoggedCluster,
} from '../fixture.ts';
import type { Etcd } from '../member.ts';
import { planOf } from '../options.ts';
import { Attempt } from './attempt.ts';
import type { Callback, Declaration } from './declaration.ts';

interface Running<Fixtures> extends Started<Etcd | EtcdCluster> {
  readonly fixtures: Fixtures;
}

export type Start<Fixtures = unknown> = (options: object) => Promise<Running<Fixtures>>;

export async function memberFixtures(options: object): Promise<Running<Fixture>> {
  const started = await startLogged(options);
  return { ...started, fixtures: { etcd: started.etcd, client: started.etcd.client } };
}

export async function clusterFixtures(options: object): Promise<Running<ClusterFixture>> {
  const started = await startLoggedCluster(options);
  return { ...started, fixtures: { cluster: started.etcd, client: started.etcd.client } };
}

/**
 * A no-op `beforeEach` hook, registered along with each `afterEach` hook. Without any `beforeEach`
 * hook, `TestRun.execute` would close an on-disk etcd before the `afterEach` hook could use it.
 */
export function keepOpen(): void {}

export class TestRun {
  readonly #test: Declaration;
  readonly #attempt: Attempt<Running<unknown>>;
  /** Extra arguments passed to the test and its hooks after the fixtures: Node's `TestContext`. */
  readonly #context: readonly unknown[];
  #isFinished = false;

  constructor(start: Start, test: Declaration, ...context: unknown[]) {
    this.#test = test;
    this.#attempt = new Attempt(test.name, test.origin, () => start(test.etcdOptions));
    this.#context = context;
  }

  /** Runs the `beforeEach` hooks and the test. etcd stays open for the hooks that follow. */
  async execute(setUps: readonly Callback[], row: readonly unknown[] = []): Promise<void> {
    const { body, etcdOptions } = this.#test;
    const running = await this.#attempt.starting;
    try {
      try {
        for (const hook of setUps) await this.#call(hook, running.fixtures);
        await this.#call(body, ...row, running.fixtures);
      } finally {
        running.endBody();
      }
      await this.#attempt.check();
      this.#isFinished = true;
    } catch (error) {
      this.#attempt.report(error);
      throw error;
    } finally {
      // Close an on-disk etcd now, because the runner's hooks may read or delete its directory.
      if (!planOf(etcdOptions).isInMemory && setUps.length === 0) await running.close();
    }
  }

  /** Heals etcd after a body that has timed out, and so has not returned. */
  endBody(): void {
    this.#attempt.started?.endBody();
  }

  /** Runs an `afterEach` hook, unless etcd could not start. */
  async tearDown(hook: Callback): Promise<void> {
    const running = await this.#end();
    if (running === undefined) return;
    try {
      await this.#call(hook, running.fixtures);
    } catch (error) {
      this.#attempt.report(error);
      throw error;
    }
  }

  /** Closes etcd. `failure` is the test's error, if the runner exposes it. */
  async close(failure?: unknown): Promise<void> {
    await (await this.#end(failure))?.close();
  }

  async #end(failure?: unknown): Promise<Running<unknown> | undefined> {
    const running = await this.#attempt.settled();
    running?.endBody();
    if (failure || !this.#isFinished) this.#attempt.report(failure ?? 'it did not finish');
    return running;
  }

  #call(callback: Callback, ...first: unknown[]): unknown {
    const args = [...first, ...this.#context];
    if (callback.length <= args.length) return callback(...args);
    throw new ValueError(
      'a function that takes the fixtures gets no done callback: return a promise',
    );
  }
}
