/** Clients that watch, fall behind, and resume on another member when theirs is down. */

import { assert, must } from '../../../src/base/assert.ts';
import { contiguous, type Message } from '../../../src/base/message.ts';
import { isDamage, type Random } from '../../../src/base/ports.ts';
import { EMPTY_KEY, keyFromText, type Revision } from '../../../src/base/types.ts';
import { streamMethods } from '../../../src/client/rpc.ts';
import { eventOf } from '../../../src/client/watch/events.ts';
import type { WatchCreateRequest, WatchResponse } from '../../../src/codec/gen/etcdserverpb.ts';
import { oneOf } from '../../../src/kit/simulation/cluster.ts';
import { InjectedFault } from '../../../src/kit/simulation/disks.ts';
import type { Running } from '../../../src/kit/simulation/machine.ts';
import type { Input, Output } from '../../../src/server/calls/rpc.ts';
import type { WatchRecord } from '../../support/history.ts';
import type { Event } from '../../support/model.ts';
import { ROOT_CALLER } from './auth-and-v2.ts';
import { KEYS } from './clients.ts';
import type { Cluster } from './cluster.ts';

interface Segment {
  readonly startRevision: Revision;
  readonly events: Event[];
  through: Revision;
}

export class WatchClient {
  readonly name: string;
  readonly #cluster: Cluster;
  readonly #random: Random;
  readonly #key: string;
  readonly #rangeEnd: string | null;
  /** Runs of consecutive events. A new one starts whenever a compaction cancels the watch. */
  readonly #segments: Segment[] = [];
  #stop: (() => void) | null = null;

  constructor(name: string, cluster: Cluster, random: Random) {
    this.name = name;
    this.#cluster = cluster;
    this.#random = random;
    const isRange = random.below(2) === 0;
    this.#key = isRange ? 'k' : oneOf(random, KEYS);
    this.#rangeEnd = isRange ? 'l' : null;
  }

  start(): void {
    this.#attachLater();
    this.#reconnectPeriodically();
  }

  /** Whether the watcher has received the latest event in its range. */
  get isCaughtUp(): boolean {
    const next = this.#next();
    const isWatched = ({ key }: Event): boolean =>
      this.#rangeEnd === null ? key === this.#key : key.startsWith(this.#key);
    return next !== null && next > (this.#cluster.judge.log.findLast(isWatched)?.revision ?? 0);
  }

  records(final: Revision): WatchRecord[] {
    return this.#segments.map(({ startRevision, events, through }, i) => ({
      client: this.name,
      key: this.#key,
      ...(this.#rangeEnd === null ? {} : { rangeEnd: this.#rangeEnd }),
      startRevision,
      events,
      through: i === this.#segments.length - 1 ? final : through,
    }));
  }

  #attachLater(): void {
    this.#cluster.timeline.after(10 + this.#random.below(500), () => {
      if (this.#stop !== null) return;
      const running = this.#cluster.anyRunning(this.#random, { learners: true });
      if (running === null) this.#attachLater();
      else this.#attach(running);
    });
  }

  /** Disconnects at random intervals, to resume on a random member. */
  #reconnectPeriodically(): void {
    this.#cluster.timeline.after(2000 + this.#random.below(6000), () => {
      if (!this.#cluster.isInjectingFaults) return;
      this.#detach();
      this.#reconnectPeriodically();
    });
  }

  #detach(): void {
    const stop = this.#stop;
    if (stop === null) return;
    stop();
    this.#stop = null;
    this.#attachLater();
  }

  #attach({ proc, replica, api }: Running): void {
    const method = api.methods.find(({ name }) => name === 'Watch');
    assert(method?.kind === 'bidi', 'a member serves watches');
    let isAttached = true;
    let input: Input<Uint8Array> | null = null;
    let onDrain = (): void => {};
    const leave = (): void => this.#cluster.timeline.after(0, () => isAttached && this.#detach());
    const unsubscribe = proc.onExit(leave);
    replica.stopping.addEventListener('abort', leave);
    this.#stop = () => {
      isAttached = false;
      unsubscribe();
      proc.after(0, () => input?.close());
    };
    const output = {
      bufferedBytes: 0,
      send: (bytes) => {
        if (!isAttached) return;
        this.#receive(streamMethods.watch.decode(contiguous(bytes)));
        if (!this.#cluster.isInjectingFaults || this.#random.below(12) > 0) return;
        output.bufferedBytes = Number.POSITIVE_INFINITY;
        proc.after(this.#random.below(800), () => {
          output.bufferedBytes = 0;
          onDrain();
        });
      },
      onDrain(fn) {
        onDrain = fn;
      },
      end: (error) => {
        if (error instanceof InjectedFault || isDamage(error)) leave();
        else if (isAttached)
          this.#cluster.failed(error ?? new Error('the server closed a watch stream'));
      },
    } satisfies Output<Message>;
    const value: WatchCreateRequest = {
      key: keyFromText(this.#key),
      rangeEnd: this.#rangeEnd === null ? EMPTY_KEY : keyFromText(this.#rangeEnd),
      startRevision: this.#next() ?? 0,
      ...{ progressNotify: false, filters: [], prevKv: false, watchId: 0, fragment: false },
    };
    proc.run(() => {
      if (!isAttached) return;
      input = method.open(ROOT_CALLER, output);
      input.message(streamMethods.watch.encode({ requestUnion: { case: 'createRequest', value } }));
    });
  }

  #receive({ header, created, canceled, compactRevision, events }: WatchResponse): void {
    // Enabling authentication cancels the watches that began without a user.
    if (canceled && compactRevision === 0 && this.#cluster.usesAuth) return this.#detach();
    assert(!canceled || compactRevision > 0, 'only a compaction cancels a watch');
    if (created && this.#next() === null) this.#begin(must(header, 'a header').revision + 1);
    for (const event of events) this.#current.events.push(readEvent(event));
    if (canceled) this.#onCompacted(compactRevision);
  }

  get #current(): Segment {
    return must(this.#segments.at(-1), 'the watch has been created');
  }

  #begin(startRevision: Revision): void {
    this.#segments.push({ startRevision, events: [], through: 0 });
  }

  #next(): Revision | null {
    const segment = this.#segments.at(-1);
    if (segment === undefined) return null;
    const last = segment.events.at(-1);
    return last === undefined ? segment.startRevision : last.revision + 1;
  }

  #onCompacted(compactRevision: Revision): void {
    this.#cluster.trace.count('watches compacted');
    const { events } = this.#current;
    this.#current.through = events.at(-1)?.revision ?? 0;
    this.#begin(compactRevision + 1);
    this.#detach();
  }
}

function readEvent(encoded: Uint8Array): Event {
  const { type, key, value, modRevision: revision, lease } = eventOf(encoded);
  return type === 'delete' ? { type, revision, key } : { type, revision, key, value, lease };
}
