/** Random writes, compactions and ranges, with a record of what the server responded. */

import { expect, onTestFinished } from 'vitest';
import type { Random } from '../../../src/base/ports.ts';
import { keyFromText } from '../../../src/base/types.ts';
import { pairOf } from '../../../src/client/kv/pairs.ts';
import { unaryMethods } from '../../../src/client/rpc.ts';
import { type EtcdClient, op } from '../../../src/index.ts';
import { Connection } from '../../support/grpc.ts';
import { postJson } from '../../support/post.ts';
import type { Span, Write } from './model.ts';

const KEYS = 200;
export const ALL: Span = { from: 'k/', to: 'k0' };
const keyAt = (i: number): string => `k/${String(i).padStart(3, '0')}`;

export interface Target {
  readonly via: 'gRPC' | 'JSON' | 'the proxy';
  readonly url: string;
  readonly token: string;
}

interface Range {
  readonly span: Span;
  readonly revision: number;
  readonly limit: number;
}

interface Listed {
  readonly pairs: readonly (readonly [string, string])[];
  readonly count: number;
}

export class Load {
  readonly writes: Write[] = [];
  readonly ranges: (Range & Listed & Pick<Target, 'via'>)[] = [];
  /** The newest acknowledged revision. */
  revision = 1;
  /** The highest revision for which a compaction has been requested. */
  compactRevision = 0;
  readonly #client: EtcdClient;
  #values = 0;

  constructor(client: EtcdClient) {
    this.#client = client;
  }

  async put(random: Random, first: number, count: number, lease = 0n): Promise<void> {
    const pairs = new Map<string, string>();
    for (let i = first; i < first + count; i++) {
      const bytes = count === 1 ? random.below(600) : random.below(12);
      pairs.set(keyAt(i % KEYS), `${++this.#values}`.padEnd(bytes, '.'));
    }
    const success = [...pairs].map(([key, value]) => op.put(key, value, { lease }).request);
    const { header } = await this.#client.rpc.txn({ success });
    this.#record({ kind: 'put', pairs, lease, revision: header?.revision ?? 0 });
  }

  async delete(span: Span): Promise<void> {
    const { header, deleted } = await this.#client.rpc.deleteRange({
      key: span.from,
      rangeEnd: span.to,
    });
    if (deleted > 0) this.#record({ kind: 'delete', span, revision: header?.revision ?? 0 });
  }

  async compact(revision: number): Promise<void> {
    if (revision <= this.compactRevision) return;
    this.compactRevision = revision;
    await this.#client.rpc.compact({ revision });
  }

  /** Makes one random change, or a short series of them. */
  async change(random: Random): Promise<void> {
    const dice = random.below(20);
    const first = random.below(KEYS);
    if (dice < 8) return this.put(random, first, 1 + random.below(3));
    if (dice < 12) return this.put(random, first, 10 + random.below(50));
    if (dice < 15) return this.delete(randomSpan(random));
    if (dice < 17) return this.compact(this.revision - random.below(10));
    if (dice < 19) return this.#useLease(random, first);
    return this.cleanUp(random);
  }

  /** Fills the store, deletes it all, writes a little, and compacts to the current revision. */
  async cleanUp(random: Random): Promise<void> {
    for (let first = 0; first < KEYS; first += 50) await this.put(random, first, 50);
    await this.delete(ALL);
    for (let i = 0; i < 2; i++) await this.put(random, random.below(KEYS), 1);
    await this.compact(this.revision);
  }

  /** Reads a random range at an old revision. */
  async read(random: Random, target: Target): Promise<void> {
    const revision = Math.max(1, this.compactRevision, this.revision - random.below(10));
    const range = { span: randomSpan(random), revision, limit: random.below(2) * random.below(30) };
    try {
      const listed = await (target.via === 'JSON' ? listOverJson : listOverGrpc)(target, range);
      this.ranges.push({ ...range, ...listed, via: target.via });
    } catch (error) {
      if (!String(error).includes('compacted')) throw error;
      expect(revision).toBeLessThan(this.compactRevision);
    }
  }

  async #useLease(random: Random, first: number): Promise<void> {
    const { id } = await this.#client.rpc.leaseGrant({ ttl: 600 });
    await this.put(random, first, 1 + random.below(55), id);
    const { header } = await this.#client.rpc.leaseRevoke({ id });
    this.#record({ kind: 'revoke', lease: id, revision: header?.revision ?? 0 });
  }

  #record(write: Write): void {
    this.writes.push(write);
    this.revision = Math.max(this.revision, write.revision);
  }
}

export function randomSpan(random: Random): Span {
  const first = random.below(KEYS);
  const length = 1 + random.below(random.below(2) === 0 ? 5 : KEYS);
  return { from: keyAt(first), to: keyAt(first + length) };
}

async function listOverGrpc({ url, token }: Target, { span, ...rest }: Range): Promise<Listed> {
  const connection = new Connection(url, {}, token);
  onTestFinished(() => connection.close());
  const request = { ...rest, key: keyFromText(span.from), rangeEnd: keyFromText(span.to) };
  const { kvs, count } = await connection.call(unaryMethods.range, request);
  return { pairs: kvs.map(pairOf).map(({ key, value }) => [key, value]), count };
}

async function listOverJson({ url, token }: Target, { span, ...rest }: Range): Promise<Listed> {
  const request = { ...rest, key: btoa(span.from), range_end: btoa(span.to) };
  const {
    header,
    message,
    kvs = [],
    count = 0,
  } = await postJson(url, 'kv/range', request, { token });
  if (header === undefined) throw new Error(message);
  const pairs = kvs.map(({ key, value }: { key: string; value: string }) => [
    atob(key),
    atob(value),
  ]);
  return { pairs, count: Number(count) };
}
