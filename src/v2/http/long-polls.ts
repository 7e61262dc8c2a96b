/**
 * Serves `GET /v2/keys?wait=true`, with or without `stream`. A poll buffers no events. A stream
 * that falls behind reads from the event history, and is closed if its next event has been evicted.
 */

import { ServerResponse } from 'node:http';
import { detached } from '../../base/copy-pool.ts';
import { errors } from '../../base/errors.ts';
import { writeCounted } from '../../server/http/http-exchange.ts';
import { v2Limits } from '../limits.ts';
import { KeyError } from '../store/errors.ts';
import type { KeyEvent } from '../store/node.ts';
import { matchesHistory, matchesLive, type Watched } from '../store/waits.ts';
import type { Call } from './call.ts';
import { type Context, indexHeaders } from './context.ts';
import { eventJson } from './key-json.ts';
import { checkKey, type KeyRequest } from './key-request.ts';

interface Poll {
  isOver: boolean;
  /** Wakes the poll from its current wait. */
  interrupt: () => void;
}

export class LongPolls {
  readonly #context: Context;
  readonly #open = new Set<Poll>();
  #turn: Promise<void> = Promise.resolve();
  #isClosed = false;
  /**
   * Caches each event's JSON, so that polls share it. The reference is weak, so that an event in
   * the history does not keep its JSON in memory.
   */
  readonly #texts = new WeakMap<KeyEvent, WeakRef<Buffer>>();

  constructor(context: Context) {
    this.#context = context;
  }

  get count(): number {
    return this.#open.size;
  }

  close(): void {
    this.#isClosed = true;
    for (const poll of this.#open) cancel(poll);
  }

  async serve(call: Call, request: KeyRequest): Promise<void> {
    const { response, client, common, account } = call;
    const { index, history } = this.#context.replication.completeStore;
    const { path, recursive, stream } = request;
    const watched = { path, recursive, since: request.waitIndex || index + 1 };
    checkKey(call.rest);
    if (watched.since < history.start) {
      const cause = `the requested history has been cleared [${history.start}/${watched.since}]`;
      throw new KeyError('indexCleared', cause, index);
    }
    if (this.#isClosed) throw errors.stopped;
    if (this.count >= v2Limits.waitsMax) {
      throw new KeyError('raftInternal', `${v2Limits.waitsMax} requests are already waiting`);
    }
    if (client.destroyed || response.destroyed) return;
    response.writeHead(200, [...common, ...indexHeaders(this.#context, index)]);
    // Clients take the headers as the sign that the watch is open. HTTP/2 has already sent them.
    if (response instanceof ServerResponse) response.flushHeaders();
    const poll: Poll = { isOver: false, interrupt() {} };
    const onClose = (): void => cancel(poll);
    account.kind = 'watch';
    this.#open.add(poll);
    client.once('close', onClose);
    try {
      let event = history.find(watched.since, (old) => matchesHistory(watched, old)) ?? null;
      if (event === null || stream) client.whenHalfClosed(onClose);
      event ??= await this.#next(poll, watched);
      while (event !== null && !poll.isOver) {
        const text = this.#textOf(event);
        if (!account.admit(text.length)) {
          poll.interrupt = () => account.release();
          await account.wait(text.length);
          if (poll.isOver || !account.reserve(text.length)) break;
        }
        await new Promise<void>((resolve) => {
          poll.interrupt = resolve;
          writeCounted(call, text, resolve);
          account.release();
          if (!stream) resolve();
        });
        if (!stream) break;
        event = await this.#next(poll, { ...watched, since: event.node.modifiedIndex + 1 });
      }
      response.end();
    } finally {
      account.release();
      this.#open.delete(poll);
      client.off('close', onClose);
    }
  }

  #textOf(event: KeyEvent): Buffer {
    const known = this.#texts.get(event)?.deref();
    if (known !== undefined) return known;
    const text = detached(Buffer.from(eventJson(event)));
    this.#texts.set(event, new WeakRef(text));
    return text;
  }

  /** Resolves with `null` if the poll is cancelled or may have missed an event. */
  async #next(poll: Poll, watched: Watched): Promise<KeyEvent | null> {
    let { since } = watched;
    while (!poll.isOver) {
      const { store } = this.#context.replication;
      if (store.missedUpTo > 0 || since < store.history.start) break;
      const event =
        store.history.find(since, (old) => matchesLive(watched, old)) ??
        (await new Promise<KeyEvent | null>((wake) => {
          const wait = { ...watched, wake };
          store.waits.add(wait);
          poll.interrupt = () => {
            store.waits.remove(wait);
            wake(null);
          };
        }));
      await this.#takeTurn();
      if (event !== null) return event;
      since = Math.max(since, store.index + 1);
    }
    return null;
  }

  /**
   * Waits for this poll's turn to respond. One event can wake every poll, so polls respond one at a
   * time and yield to other work.
   */
  #takeTurn(): Promise<void> {
    this.#turn = this.#turn.then(this.#context.yieldToLoop);
    return this.#turn;
  }
}

function cancel(poll: Poll): void {
  poll.isOver = true;
  poll.interrupt();
}
