/** Serves reads and writes of `/v2/keys`. Long polls are in `long-polls.ts`. */

import { errors } from '../../base/errors.ts';
import { endResponse, writeCounted } from '../../server/http/http-exchange.ts';
import type { Accounts } from '../accounts.ts';
import { v2Limits } from '../limits.ts';
import { KeyError } from '../store/errors.ts';
import { childrenOf } from '../store/tree.ts';
import { mayAccessKey } from './auth.ts';
import { type Call, isRead, respond } from './call.ts';
import { type Context, indexHeaders } from './context.ts';
import { eventJson, listingBytes, listingJson } from './key-json.ts';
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
    try {
      if (!isRead(call)) return await this.#write(call, request);
      // etcd: a quorum read ignores `wait`.
      if (request.quorum) await replication.readBarrier();
      else if (request.wait) return await this.#polls.serve(call, request);
      const reading = this.#read(call, request);
      if (reading !== undefined) await reading;
    } finally {
      call.account.release();
    }
  }

  async #write(call: Call, request: KeyRequest): Promise<void> {
    const { replication, config } = this.#context;
    if (
      Buffer.byteLength(request.value) + Buffer.byteLength(request.prevValue) >
      config.maxRequestBytes
    ) {
      throw tooLarge(config.maxRequestBytes);
    }
    const isBare = request.noValueOnSuccess && call.method !== 'DELETE';
    // Reserve memory for the response, which contains both the new and the previous value.
    const previous = replication.store.tree.get(request.path)?.value ?? '';
    const bytes = isBare ? 0 : request.value.length + previous.length;
    call.account.kind = 'write';
    if (!call.account.reserve(bytes)) await turn(call, bytes);
    const event = await replication.write(request, call);
    const body = isBare ? `{"action":"${event.action}"}\n` : eventJson(event);
    const headers = indexHeaders(this.#context, event.node.modifiedIndex);
    respond(call, event.prevNode === undefined ? 201 : 200, headers, body);
  }

  #read(call: Call, request: KeyRequest): void | Promise<void> {
    const store = this.#context.replication.completeStore;
    const found = store.tree.get(request.path);
    if (found === undefined) store.stats.getsFail++;
    const node = found ?? store.get(request.path);
    const bytes = listingBytes(node, request.recursive, v2Limits.chunkBytes);
    const isLong = node.children !== null && bytes > v2Limits.chunkBytes;
    if (!isLong && !call.account.reserve(bytes)) {
      return turn(call, bytes).then(() => this.#read(call, request));
    }
    store.stats.getsSuccess++;
    if (isLong) return this.#queueListing(call, request);
    let body = '';
    const nowMs = this.#context.clock.now();
    for (const part of listingJson(node, request, nowMs, childrenOf)) body += part;
    respond(call, 200, indexHeaders(this.#context, store.index), body);
  }

  async #queueListing(call: Call, request: KeyRequest): Promise<void> {
    if (this.#listingsQueued >= v2Limits.listingsQueuedMax) throw errors.tooManyRequests;
    this.#listingsQueued++;
    try {
      for (;;) {
        const listing = this.#listings.then(() => this.#writeListing(call, request));
        this.#listings = Promise.allSettled([listing]);
        const neededBytes = await listing;
        if (neededBytes === 0) return;
        await turn(call, neededBytes);
      }
    } finally {
      this.#listingsQueued--;
    }
  }

  /**
   * Sends a listing and returns 0. If the response budget is full, sends nothing and returns the
   * listing's estimated size.
   */
  async #writeListing(call: Call, request: KeyRequest): Promise<number> {
    const { response, common, account } = call;
    const { replication, yieldToLoop, clock } = this.#context;
    await yieldToLoop();
    if (response.destroyed) return 0;
    const store = replication.completeStore;
    const node = store.get(request.path);
    const bytes = listingBytes(node, request.recursive, v2Limits.storeBytesMax);
    if (!account.reserve(bytes)) return bytes;
    response.writeHead(200, [...common, ...indexHeaders(this.#context, store.index)]);
    await store.tree.withView((children) =>
      this.#writeParts(call, listingJson(node, request, clock.now(), children)),
    );
    return 0;
  }

  /** Writes without waiting for the client to read, which would block the other queued listings. */
  async #writeParts(call: Call, parts: Iterable<string>): Promise<void> {
    let text = '';
    for (const part of parts) {
      text += part;
      if (text.length >= v2Limits.chunkBytes) {
        writeCounted(call, Buffer.from(text));
        text = '';
      }
      if (text === '' || part === '') await this.#context.yieldToLoop();
      if (call.response.destroyed) return;
    }
    endResponse(call, text);
  }
}

/** Waits until the response budget has room for `bytes`. Throws if the client disconnects. */
async function turn({ account, body, query }: Call, bytes: number): Promise<void> {
  // The request counts twice, because it is held both raw and parsed.
  account.requestBytes = 2 * (body.length + query.length);
  await account.wait(bytes);
  if (account.isClosed) throw errors.contextCanceled;
}

export function tooLarge(bytesMax: number): KeyError {
  return new KeyError('invalidForm', `request is too large for --max-request-bytes=${bytesMax}`);
}
