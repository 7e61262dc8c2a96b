/**
 * The load of the fault matrix: puts, linearizable reads, lease renewals and HTTP probes. They are
 * sent on a fixed schedule, so a server that hangs gets as many as one that responds.
 */

import { get as httpGet } from 'node:http';
import { get as httpsGet } from 'node:https';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import type { Key, LeaseId } from '../../src/base/types.ts';
import { keyOf, pairOf } from '../../src/client/kv/pairs.ts';
import { unaryMethods } from '../../src/client/rpc.ts';
import { Connection } from '../../test/support/grpc.ts';
import { CALL_MS_MAX, type Call, KINDS, type Kind, type Stored } from './figures.ts';
import type { Testbed } from './testbed.ts';

export const TTL_S = 5;
/** The default of a Kubernetes probe. */
const PROBE_MS_MAX = 1000;
const PROBE_EVERY_MS = { livez: 1000, metrics: 2000 };
const ABANDONED = keyOf('abandoned');
const VALUE = Buffer.alloc(256, 'v');

export interface Schedule {
  /** Between two calls of one kind at one member. */
  readonly everyMs: number;
  /** More puts at one member. Without `everyMs`, each follows the response to the one before. */
  readonly puts?: { readonly at: number; readonly everyMs?: number; readonly forMs: number };
  /** When the client gives up on a put. */
  readonly putMsMax?: number;
}

export class Load {
  readonly calls: Call[] = [];
  /** When a read first missed the key of the abandoned lease. */
  abandonedGoneMs: number | undefined;
  readonly #testbed: Testbed;
  readonly #members: readonly number[];
  readonly #connections = new Map<number, Connection>();
  readonly #leases = new Map<number, LeaseId>();
  #isAbandoned = false;
  #schedule = new AbortController();

  /** Each of `members` has a client, with a lease of its own. */
  constructor(testbed: Testbed, members: readonly number[]) {
    this.#testbed = testbed;
    this.#members = members;
  }

  /** The members that have a client, and are not lost. */
  get members(): number[] {
    return this.#members.filter((i) => !this.#testbed.lost.has(i));
  }

  async grantLeases(): Promise<void> {
    for (const i of this.members) this.#leases.set(i, await this.#grant(keyOf(`lease/${i}`)));
  }

  /** Grants a lease that nobody renews. The reads look for its key. */
  async abandonLease(): Promise<void> {
    await this.#grant(ABANDONED);
    this.#isAbandoned = true;
  }

  /** Replaces the schedule by one that begins now. The calls due within `countedMs` count. */
  start({ everyMs, puts, putMsMax }: Schedule, countedMs = 0): void {
    this.stop();
    const { signal } = this.#schedule;
    const fromMs = performance.now();
    const repeat = async (i: number, kind: Kind, phase: number, stepMs: number, forMs: number) => {
      for (let dueMs = phase * stepMs; dueMs < forMs; dueMs += stepMs) {
        const waitMs = fromMs + dueMs - performance.now();
        if (waitMs > 0) await sleep(waitMs);
        if (signal.aborted || this.#testbed.lost.has(i)) return;
        void this.send(i, kind, dueMs < countedMs, kind === 'put' ? putMsMax : undefined);
      }
    };
    for (const [n, i] of this.members.entries()) {
      for (const [k, kind] of KINDS.entries()) {
        const phase = (n + (k + 0.5) / KINDS.length) / this.members.length;
        const stepMs = kind === 'livez' || kind === 'metrics' ? PROBE_EVERY_MS[kind] : everyMs;
        void repeat(i, kind, phase, Math.min(stepMs, countedMs || stepMs), Infinity);
      }
    }
    const backToBack = async (at: number, forMs: number): Promise<void> => {
      while (!signal.aborted && performance.now() < fromMs + forMs)
        await this.send(at, 'put', true);
    };
    if (puts?.everyMs !== undefined) void repeat(puts.at, 'put', 0, puts.everyMs, puts.forMs);
    else if (puts !== undefined) void backToBack(puts.at, puts.forMs);
  }

  stop(): void {
    this.#schedule.abort();
    this.#schedule = new AbortController();
  }

  /** Resolves with whether the call succeeded. It is never sent again. */
  async send(member: number, kind: Kind, isCounted = false, msMax = CALL_MS_MAX): Promise<boolean> {
    const call: Call = { member, kind, isCounted, sentMs: performance.now(), isOk: false };
    if (kind === 'put') call.key = `put/${this.calls.length}`;
    this.calls.push(call);
    try {
      await this.#perform(call, msMax);
      call.isOk = true;
    } catch (error) {
      call.error = String(error);
    }
    call.endMs = performance.now();
    return call.isOk;
  }

  /** All keys that a member has, by a linearizable read. */
  async stored(member: number): Promise<Stored> {
    const all = { key: keyOf('\0'), rangeEnd: keyOf('\0'), keysOnly: true };
    const { kvs } = await this.#connection(member).call(unaryMethods.range, all, CALL_MS_MAX);
    return new Map(kvs.map(pairOf).map((pair) => [pair.key, pair]));
  }

  async #perform(call: Call, msMax: number): Promise<void> {
    const { member, kind, key = '' } = call;
    if (kind === 'livez' || kind === 'metrics') return this.#probe(member, kind);
    const connection = this.#connection(member);
    if (kind === 'put') {
      const request = { key: keyOf(key), value: VALUE };
      const { header } = await connection.call(unaryMethods.put, request, msMax);
      call.revision = must(header, 'a response has a header').revision;
    } else if (kind === 'read') {
      const wasAbandoned = this.#isAbandoned;
      const { header, kvs } = await connection.call(unaryMethods.range, { key: ABANDONED }, msMax);
      call.revision = must(header, 'a response has a header').revision;
      if (wasAbandoned && kvs.length === 0) this.abandonedGoneMs ??= performance.now();
    } else {
      const id = must(this.#leases.get(member), 'the client has a lease');
      const { ttl } = await connection.call(unaryMethods.leaseKeepAlive, { id }, msMax);
      if (ttl <= 0) throw new Error('the lease has expired');
    }
  }

  #probe(member: number, path: string): Promise<void> {
    const { url, ca } = this.#testbed.member(member);
    const options = { ca, agent: false, signal: AbortSignal.timeout(PROBE_MS_MAX) };
    return new Promise((resolve, reject) => {
      (ca === undefined ? httpGet : httpsGet)(`${url}/${path}`, options, (response) => {
        if (response.statusCode !== 200) reject(new Error(`status ${response.statusCode}`));
        response.on('error', reject).on('end', resolve).resume();
      }).on('error', reject);
    });
  }

  async #grant(key: Key): Promise<LeaseId> {
    const { connection } = this.#testbed.member(0);
    const { id } = await connection.call(unaryMethods.leaseGrant, { ttl: TTL_S });
    await connection.call(unaryMethods.put, { key, lease: id });
    return id;
  }

  #connection(member: number): Connection {
    let connection = this.#connections.get(member);
    if (connection === undefined || connection.isClosed) {
      const { url, ca } = this.#testbed.member(member);
      connection = new Connection(url, { ca });
      this.#connections.set(member, connection);
    }
    return connection;
  }
}
