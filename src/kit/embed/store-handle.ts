/** The operations that a member and a cluster share, because they concern the whole store. */

import type { EtcdClient } from '../../client/client.ts';
import type { Text } from '../../client/kv/pairs.ts';
import type { ConnectOptions } from '../../client/transport/connection.ts';
import type { WatchEvent } from '../../client/watch/watch.ts';
import { ScopedCalls } from './calls/controls.ts';
import type { Scope } from './calls/match.ts';
import { rethrowVisibly } from './disposal.ts';
import type { Group } from './group/group.ts';
import type { ServerLog } from './group/server-logs.ts';
import type { ExpiredLease, ExpireOptions } from './leases/expiry.ts';
import { embedded } from './open-group.ts';
import type { Checkpoint, RewindOptions, Rewound } from './state/checkpoints.ts';
import { type Difference, differences, dumpOf, type SeedValue } from './state/contents.ts';
import type { KeyScope } from './state/key-scope.ts';

export abstract class StoreHandle extends ScopedCalls {
  readonly #group: Group;

  constructor(group: Group, scope: Scope) {
    super(group, scope);
    this.#group = group;
  }

  abstract close(): Promise<void>;

  /** Runs `work` with a client of the member that this handle reads from. `what` is for errors. */
  protected abstract read<T>(what: string, work: (client: EtcdClient) => Promise<T>): Promise<T>;

  get group(): Group {
    return this.#group;
  }

  get connectOptions(): ConnectOptions {
    return this.#group.connectOptions;
  }

  get orderSeed(): number | null {
    return this.#group.orderSeed;
  }

  /** Whether closing `store` overlooks its faults that have tested nothing. */
  static ignoresUnhitFaults(store: object): boolean {
    return #group in store && store.#group.plan.kit.unhitFaults === 'ignore';
  }

  get program(): string | null {
    return this.#group.plan.program;
  }

  get caFile(): string | null {
    return this.#group.certificate?.caFile ?? null;
  }

  async advance(duration: string | number): Promise<void> {
    return embedded(this.#group, 'advance()').advance(duration);
  }

  expireLeases(options: ExpireOptions): Promise<readonly ExpiredLease[]> {
    return this.#group.expireLeases(options);
  }

  serverLog(): ServerLog {
    return this.#group.serverLog();
  }

  beginCleanup(): void {
    this.#group.beginCleanup();
  }

  beginTest(): void {
    this.#group.beginTest();
  }

  endTest(): void {
    this.#group.endTest();
  }

  heal(): void {
    this.#group.heal();
  }

  async checkpoint(scope?: KeyScope): Promise<Checkpoint> {
    return embedded(this.#group, 'checkpoint()').checkpoints.checkpoint(scope);
  }

  async rewind(checkpoint: Checkpoint | string, options?: RewindOptions): Promise<Rewound> {
    return embedded(this.#group, 'rewind()').checkpoints.rewind(checkpoint, options);
  }

  reset(): Promise<void> {
    return this.#group.reset();
  }

  put(key: SeedValue, value: SeedValue): Promise<number> {
    return this.#group.put(key, value);
  }

  dump<Value extends SeedValue = string>(): Promise<Record<string, Value>> {
    return this.read('dump()', dumpOf) as Promise<Record<string, Value>>;
  }

  history(key: Text): Promise<readonly WatchEvent[]> {
    return this.read('history()', (client) => client.history(key));
  }

  diff(from: number, to?: number): Promise<Record<string, Difference>> {
    return this.read('diff()', (client) => differences(client, from, to));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close().catch(rethrowVisibly);
  }
}
