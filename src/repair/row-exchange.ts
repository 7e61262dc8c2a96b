/**
 * How members ask each other for rows that they have lost. Like a request for a snapshot
 * (`replica/snapshot-request.ts`), requests and responses are heartbeat responses of term 1: other
 * implementations ignore them, and rows go only to a member's registered peer URL.
 */

import { crc32c } from '../base/bytes.ts';
import { type Clock, pause, type Row } from '../base/ports.ts';
import type { MemberId, RowKey } from '../base/types.ts';
import type { Log } from '../log/log.ts';
import type { Message } from '../raft/messages.ts';
import type { Peers } from '../raft/peers.ts';
import { REQUEST_TERM } from '../replica/snapshot-request.ts';
import type { KeyRange } from '../storage/digests.ts';

/** The intact rows of a range, or the first of them. */
export interface Page {
  readonly rows: readonly Row[];
  /** Where the next page begins; `null` after the last. */
  readonly next: string | null;
  /** The donor knows of damage in its own backend. */
  readonly isDamaged: boolean;
}

/** The other members, as a source of rows. */
export interface Donors {
  /** Those that are connected. */
  active(): readonly MemberId[];
  /** `null`: no response in time, or the connection was lost. */
  ask(donor: MemberId, range: KeyRange, signal: AbortSignal): Promise<Page | null>;
}

interface RowExchangeOptions {
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  /** Messages from anybody else are ignored. */
  readonly members: () => readonly MemberId[];
  readonly read: (range: KeyRange) => Promise<Page>;
}

const REQUEST = 'rows?';
const RESPONSE = 'rows!';
const HEALTHY = 'healthy';
/** Of a response: its kind, the range, the start of the next page and the donor's health. */
const HEADER_FIELDS = 5;
/** Doubles with each response that comes too late: a damaged donor can take long for every page. */
const RESPONSE_TIMEOUT_MS = 3000;
const RESPONSE_TIMEOUT_MS_MAX = 60_000;
const CONNECTION_CHECK_MS = 250;
const LENGTH_BYTES = 4;

export class RowExchange implements Donors {
  /** To be used in place of the given ones. */
  readonly peers: Peers;
  readonly #options: RowExchangeOptions;
  /** By donor and range. */
  readonly #waiting = new Map<string, (page: Page) => void>();
  /** Limit: one request of each member is served at a time. */
  readonly #serving = new Set<MemberId>();
  readonly #timeoutsMs = new Map<MemberId, number>();

  constructor(peers: Peers, options: RowExchangeOptions) {
    this.#options = options;
    this.peers = {
      start: (events) =>
        peers.start({
          ...events,
          message: (message) => {
            if (!this.#take(message)) events.message(message);
          },
        }),
      send: (messages) => peers.send(messages),
      sendSnapshot: (message, image, signal) => peers.sendSnapshot(message, image, signal),
      setMembers: (members, removed) => peers.setMembers(members, removed),
      activeSinceMs: (id) => peers.activeSinceMs(id),
      checksProposalTerms: (id) => peers.checksProposalTerms(id),
      close: () => peers.close(),
    };
  }

  active(): readonly MemberId[] {
    return this.#options.members().filter((id) => this.peers.activeSinceMs(id) !== null);
  }

  async ask(donor: MemberId, { from, to }: KeyRange, signal: AbortSignal): Promise<Page | null> {
    const name = JSON.stringify([String(donor), from, to]);
    const answered = new AbortController();
    let page: Page | null = null;
    const take = (received: Page): void => {
      page = received;
      answered.abort();
    };
    const { clock } = this.#options;
    this.#waiting.set(name, take);
    this.#send(donor, [REQUEST, from, to]);
    const stopChecking = clock.every(CONNECTION_CHECK_MS, () => {
      if (this.peers.activeSinceMs(donor) === null) answered.abort();
    });
    await pause(clock, this.#timeoutMs(donor), AbortSignal.any([signal, answered.signal]));
    stopChecking();
    // The next attempt may have asked the same by now.
    if (this.#waiting.get(name) === take) this.#waiting.delete(name);
    signal.throwIfAborted();
    return page;
  }

  #timeoutMs(donor: MemberId): number {
    return this.#timeoutsMs.get(donor) ?? RESPONSE_TIMEOUT_MS;
  }

  /** False for a message of Raft's. */
  #take(message: Message): boolean {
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

  async #serve(asker: MemberId, range: KeyRange): Promise<void> {
    if (this.#serving.has(asker)) return;
    this.#serving.add(asker);
    try {
      const { rows, next, isDamaged } = await this.#options.read(range);
      const pairs = rows.flatMap(({ key, value }) => [key, value]);
      this.#send(asker, [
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
      this.#serving.delete(asker);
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

/** A checksum, then each field behind its length. */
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

/** `null` for anything else. */
function decodeFields(bytes: Buffer): Buffer[] | null {
  if (bytes.length <= LENGTH_BYTES) return null;
  if (bytes.readUInt32LE(0) !== crc32c(bytes, 0, LENGTH_BYTES)) return null;
  const fields: Buffer[] = [];
  for (let at = LENGTH_BYTES; at < bytes.length; ) {
    const start = at + LENGTH_BYTES;
    at = start > bytes.length ? start : start + bytes.readUInt32LE(at);
    if (at > bytes.length || fields.length > 2 * PAGE_ROWS + HEADER_FIELDS) return null;
    fields.push(bytes.subarray(start, at));
  }
  return fields;
}

export const PAGE_ROWS = 1024;
export const PAGE_BYTES: number = 1024 * 1024;
