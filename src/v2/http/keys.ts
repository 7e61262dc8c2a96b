/** `/v2/keys`: reads and writes. Long polls are in `long-polls.ts`. */

import { errors } from '../../base/errors.ts';
import { UnsentBytes } from '../../server/http/http-exchange.ts';
import type { Accounts } from '../accounts.ts';
import { v2Limits } from '../limits.ts';
import { KeyError } from '../store/errors.ts';
import { childrenOf } from '../store/tree.ts';
import { mayAccessKey } from './auth.ts';
import { type Call, isRead, respond } from './call.ts';
import { type Context, indexHeaders } from './context.ts';
import { eventJson, isLongerThan, listingJson } from './key-json.ts';
import { type KeyRequest, parseKeyRequest } from './key-request.ts';
import type { LongPolls } from './long-polls.ts';

export class Keys {
  readonly #context: Context;
  readonly #accounts: Accounts;
  readonly #polls: LongPolls;
  /** Settles when the last long listing in the queue is done. */
  #listings: Promise<unknown> = Promise.resolve();
  #listingsQueued = 0;

  constructor(context: Context, accounts: Accounts, polls: LongPolls) {
    this.#context = context;
    this.#accounts = accounts;
    this.#polls = polls;
  }

  async serve(call: Call): Promise<void> {
    const { replication } = this.#context;
    const request = parseKeyRequest(call, () => replication.timestamp());
    await replication.ready();
    if (
      this.#accounts.isEnabled &&
      !(await mayAccessKey(this.#accounts, call, request.recursive))
    ) {
      throw new KeyError('unauthorized', 'Insufficient credentials');
    }
    if (!isRead(call)) return this.#write(call, request);
    // etcd: a quorum read ignores `wait`.
    if (request.quorum) await replication.readBarrier();
    else if (request.wait) return this.#polls.serve(call, request);
    return this.#read(call, request);
  }

  async #write(call: Call, request: KeyRequest): Promise<void> {
    const { replication, config } = this.#context;
    if (
      Buffer.byteLength(request.value) + Buffer.byteLength(request.prevValue) >
      config.maxRequestBytes
    ) {
      throw tooLarge(config.maxRequestBytes);
    }
    const event = await replication.write(request);
    const isBare = request.noValueOnSuccess && call.method !== 'DELETE';
    const body = isBare ? `{"action":"${event.action}"}\n` : eventJson(event);
    const headers = indexHeaders(this.#context, event.node.modifiedIndex);
    respond(call, event.prevNode === undefined ? 201 : 200, headers, body);
  }

  #read(call: Call, request: KeyRequest): void | Promise<void> {
    const store = this.#context.replication.completeStore;
    const found = store.tree.get(request.path);
    store.stats[found === undefined ? 'getsFail' : 'getsSuccess']++;
    const node = found ?? store.get(request.path);
    if (isLongerThan(node, request.recursive, v2Limits.chunkBytes))
      return this.#queueListing(call, request);
    let body = '';
    const nowMs = this.#context.clock.now();
    for (const part of listingJson(node, request, nowMs, childrenOf)) body += part;
    respond(call, 200, indexHeaders(this.#context, store.index), body);
  }

  #queueListing(call: Call, request: KeyRequest): Promise<void> {
    if (this.#listingsQueued >= v2Limits.listingsQueuedMax) throw errors.tooManyRequests;
    this.#listingsQueued++;
    const listing = this.#listings.then(() => this.#writeListing(call, request));
    this.#listings = Promise.allSettled([listing]).then(() => this.#listingsQueued--);
    return listing;
  }

  async #writeListing({ response, common }: Call, request: KeyRequest): Promise<void> {
    const { replication, yieldToLoop, clock } = this.#context;
    await yieldToLoop();
    if (response.destroyed) return;
    const store = replication.completeStore;
    const node = store.get(request.path);
    response.writeHead(200, [...common, ...indexHeaders(this.#context, store.index)]);
    await store.tree.withView((children) =>
      this.#writeParts(response, listingJson(node, request, clock.now(), children)),
    );
  }

  /** Does not wait for the client, which would hold up the queue. Unsent bytes have a budget. */
  async #writeParts(response: Call['response'], parts: Iterable<string>): Promise<void> {
    const { yieldToLoop } = this.#context;
    const unsent = new UnsentBytes(response);
    let text = '';
    for (const part of parts) {
      text += part;
      if (text.length >= v2Limits.chunkBytes) {
        response.write(Buffer.from(text), unsent.count);
        text = '';
      }
      if (text === '' || part === '') await yieldToLoop();
      if (response.destroyed) return;
      unsent.count();
    }
    response.end(text);
  }
}

export function tooLarge(bytesMax: number): KeyError {
  return new KeyError('invalidForm', `request is too large for --max-request-bytes=${bytesMax}`);
}
