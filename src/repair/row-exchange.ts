/**
 * The protocol for fetching lost rows from peers. Raft has no such messages, so requests and
 * responses are sent as heartbeat responses of term 1, which Go's etcd ignores as stale. Rows are
 * sent only to a member's registered peer URL, so a request cannot direct them elsewhere.
 */

import { crc32c } from '../base/crc32c.ts';
import { type Clock, pause, type Row } from '../base/ports.ts';
import { withAnySignal } from '../base/signals.ts';
import type { MemberId, RowKey } from '../base/types.ts';
import type { Log } from '../log/log.ts';
import type { Message } from '../raft/messages.ts';
import type { Peers } from '../raft/peers.ts';
import { REQUEST_TERM } from '../replica/snapshot/snapshot-request.ts';
import type { KeyRange } from '../storage/digests.ts';

/** One page of the intact rows in a key range. */
export interface Page {
  readonly rows: readonly Row[];
  /** Where the next page begins; `null` after the last. */
  readonly next: string | null;
  /** Whether the peer that sent the page knows of damage in its own backend. */
  readonly isDamaged: boolean;
}

/** The other members, as a source of rows. */
export interface Donors {
  active(): readonly MemberId[];
  /** Requests one page. Returns `null` on a timeout or if the connection is lost. */
  fetchPage(donor: MemberId, range: KeyRange, signal: AbortSignal): Promise<Page | null>;
}

interface RowExchangeOptions {
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns the members whose row requests and responses are accepted. */
  readonly members: () => readonly MemberId[];
  readonly read: (range: KeyRange) => Promise<Page>;
}

const REQUEST = 'rows?';
const RESPONSE = 'rows!';
const HEALTHY = 'healthy';
/**
 * The number of fields that precede the rows in a response: the message kind, the start and end of
 * the range, the next page's key, and whether the sender's backend is healthy.
 */
const HEADER_FIELDS = 5;
/**
 * The initial timeout of a row request. A peer's timeout doubles whenever its response arrives too
 * late, because a peer with a damaged backend can be slow.
 */
const RESPONSE_TIMEOUT_MS = 3000;
const RESPONSE_TIMEOUT_MS_MAX = 60_000;
const CONNECTION_CHECK_MS = 250;
const LENGTH_BYTES = 4;

export class RowExchange implements Donors {
  /** Wraps the given transport and intercepts row messages. Use it instead of the original. */
  readonly peers: Peers;
  readonly #options: RowExchangeOptions;
  /** The callbacks of pending requests, keyed by donor and range. */
  readonly #waiting = new Map<string, (page: Page) => void>();
  /** The members whose request is being served. Limit: one request per member at a time. */
  readonly #serving = new Set<MemberId>();
  readonly #timeoutsMs = new Map<MemberId, number>();

  constructor(peers: Peers, options: RowExchangeOptions) {
    this.#options = options;
    this.peers = {
      start: (events) =>
        peers.start({
          ...events,
          message: (message) => {
            if (!this.#handle(message)) events.message(message);
          },
        }),
      send: (messages) => peers.send(messages),
      sendSnapshot: (message, image, signal) => peers.sendSnapshot(message, image, signal),
      setMembers: (members, removed) => peers.setMembers(members, removed),
      activeSinceMs: (id) => peers.activeSinceMs(id),
      linkTo: (id) => peers.linkTo(id),
      checksProposalTerms: (id) => peers.checksProposalTerms(id),
      failureOf: (id) => peers.failureOf?.(id) ?? null,
      close: () => peers.close(),
    };
  }

  active(): readonly MemberId[] {
    return this.#options.members().filter((id) => this.peers.activeSinceMs(id) !== null);
  }

  async fetchPage(
    donor: MemberId,
    { from, to }: KeyRange,
    signal: AbortSignal,
  ): Promise<Page | null> {
    const name = JSON.stringify([String(donor), from, to]);
    const settled = new AbortController();
    let page: Page | null = null;
    const take = (received: Page): void => {
      page = received;
      settled.abort();
    };
    const { clock } = this.#options;
    this.#waiting.set(name, take);
    this.#send(donor, [REQUEST, from, to]);
    const stopChecking = clock.every(CONNECTION_CHECK_MS, () => {
      if (this.peers.activeSinceMs(donor) === null) settled.abort();
    });
    await withAnySignal([signal, settled.signal], (ended) =>
      pause(clock, this.#timeoutMs(donor), ended),
    );
    stopChecking();
    // Remove only this request's callback. A later request for the range may have replaced it.
    if (this.#waiting.get(name) === take) this.#waiting.delete(name);
    signal.throwIfAborted();
    return page;
  }

  #timeoutMs(donor: MemberId): number {
    return this.#timeoutsMs.get(donor) ?? RESPONSE_TIMEOUT_MS;
  }

  /** Handles a row request or response. Returns false for an ordinary Raft message. */
  #handle(message: Message): boolean {
    if (message.type !== 'heartbeat-resp' || message.term !== REQUEST_TERM) return false;
    const fields = decodeFields(Buffer.from(message.context));
    if (fields === null) return false;
    const sender = message.from;
    if (!this.#options.members().includes(sender)) return true;
    const [kind, from = '', to = '', next = '', health] = fields.slice(0, HEADER_FIELDS).map(text);
    if (kind === REQUEST) void this.#serve(sender, { from, to });
    if (kind !== RESPONSE) return true;
    const rows: Row[] = [];
    for (let at = HEADER_FIELDS; at + 1 < fields.length; at += 2) {
      rows.push({ key: text(fields[at] as Buffer) as RowKey, value: fields[at + 1] as Buffer });
    }
    const waiting = this.#waiting.get(JSON.stringify([String(sender), from, to]));
    if (waiting === undefined) {
      this.#timeoutsMs.set(sender, Math.min(2 * this.#timeoutMs(sender), RESPONSE_TIMEOUT_MS_MAX));
    } else waiting({ rows, next: next > from ? next : null, isDamaged: health !== HEALTHY });
    return true;
  }

  async #serve(requester: MemberId, range: KeyRange): Promise<void> {
    if (this.#serving.has(requester)) return;
    this.#serving.add(requester);
    try {
      const { rows, next, isDamaged } = await this.#options.read(range);
      const pairs = rows.flatMap(({ key, value }) => [key, value]);
      this.#send(requester, [
        RESPONSE,
        range.from,
        range.to,
        next ?? '',
        isDamaged ? '' : HEALTHY,
        ...pairs,
      ]);
    } catch (error) {
      this.#options.log.warn('failed to read rows for a peer', { error: String(error) });
    } finally {
      this.#serving.delete(requester);
    }
  }

  #send(to: MemberId, fields: readonly (string | Uint8Array)[]): void {
    const context = encodeFields(fields);
    const { self: from } = this.#options;
    this.peers.send([{ type: 'heartbeat-resp', from, to, term: REQUEST_TERM, context }]);
  }
}

function text(bytes: Buffer): string {
  return bytes.toString('latin1');
}

/** Encodes a CRC-32C followed by the length-prefixed fields. */
function encodeFields(fields: readonly (string | Uint8Array)[]): Buffer {
  const parts: Uint8Array[] = [Buffer.alloc(LENGTH_BYTES)];
  for (const field of fields) {
    const length = Buffer.alloc(LENGTH_BYTES);
    length.writeUInt32LE(field.length);
    parts.push(length, typeof field === 'string' ? Buffer.from(field, 'latin1') : field);
  }
  const bytes = Buffer.concat(parts);
  bytes.writeUInt32LE(crc32c(bytes, 0, LENGTH_BYTES));
  return bytes;
}

/** Reverses `encodeFields`. Returns `null` for a wrong checksum or malformed fields. */
function decodeFields(bytes: Buffer): Buffer[] | null {
  if (bytes.length <= LENGTH_BYTES) return null;
  if (bytes.readUInt32LE(0) !== crc32c(bytes, 0, LENGTH_BYTES)) return null;
  const fields: Buffer[] = [];
  for (let at = LENGTH_BYTES; at < bytes.length;) {
    const start = at + LENGTH_BYTES;
    at = start > bytes.length ? start : start + bytes.readUInt32LE(at);
    if (at > bytes.length || fields.length > 2 * PAGE_ROWS + HEADER_FIELDS) return null;
    fields.push(bytes.subarray(start, at));
  }
  return fields;
}

export const PAGE_ROWS = 1024;
export const PAGE_BYTES: number = 1024 * 1024;
