// Watchers that survive a broken stream: each resumes, on whichever member it is given, from the
// revision after the last one it saw.

import type { BidiStream } from '../../compat/client.ts';
import { decode, type Message, method } from '../../compat/proto.ts';
import type { WatchRecord } from '../../support/history.ts';
import type { Event } from '../../support/model.ts';
import { until } from '../../support/until.ts';
import { Api } from './api.ts';
import type { Member } from './member.ts';

const READ_MS_MAX = 60_000;
const RESUME_MS = 50;
const EVERYTHING = '\0';

interface Watched {
  readonly client: string;
  readonly key: string;
  readonly rangeEnd?: string;
  readonly startRevision: number;
}

export class ResumingWatcher {
  readonly #watched: Watched;
  readonly #member: () => Member;
  readonly #events: Event[] = [];
  #stream: BidiStream | null = null;
  #api: Api | null = null;
  #closed = false;
  #failure: string | null = null;

  /** `member` is called for each reconnection. */
  constructor(watched: Watched, member: () => Member) {
    this.#watched = watched;
    this.#member = member;
    this.#open();
  }

  /** The revision of the last event received. Throws if the watch has failed. */
  get seen(): number {
    if (this.#failure !== null) throw new Error(this.#failure);
    return this.#events.at(-1)?.revision ?? 0;
  }

  /** Waits for as many events as `log` has in the watched range. Also resolves after `msMax`. */
  async waitFor(log: readonly Event[], msMax: number): Promise<void> {
    const expected = log.filter((event) => this.#isInRange(event)).length;
    const deadline = Date.now() + msMax;
    const done = () => {
      if (this.#failure !== null) throw new Error(this.#failure);
      return this.#events.length >= expected || Date.now() > deadline;
    };
    await until(`${this.#watched.client} is done`, done, 2 * msMax);
  }

  #isInRange({ key }: Event): boolean {
    const { key: from, rangeEnd } = this.#watched;
    return rangeEnd === undefined ? key === from : from <= key && key < rangeEnd;
  }

  record(through: number): WatchRecord {
    return { ...this.#watched, events: this.#events, through };
  }

  close(): void {
    this.#closed = true;
    this.#stream?.cancel();
    this.#api?.close();
  }

  #open(): void {
    if (this.#closed) return;
    this.#api?.close();
    this.#api = new Api(this.#member().endpoint);
    const stream = this.#api.watch();
    this.#stream = stream;
    stream.onMessage = (bytes) => this.#receive(bytes);
    const { key, rangeEnd, startRevision } = this.#watched;
    const start_revision = `${Math.max(startRevision, this.seen + 1)}`;
    const range = rangeEnd === undefined ? {} : { range_end: Buffer.from(rangeEnd, 'latin1') };
    stream.send({ create_request: { key: Buffer.from(key, 'latin1'), ...range, start_revision } });
    // Pause before reconnecting, to avoid a busy loop while the member is down.
    stream.finished().then(
      () => setTimeout(() => this.#open(), RESUME_MS),
      (error: unknown) => {
        this.#failure = String(error);
      },
    );
  }

  #receive(bytes: Buffer): void {
    const response = decode(method('Watch/Watch').response, bytes);
    if (response['canceled'] === true) {
      this.#failure = `${this.#watched.client} was cancelled: ${JSON.stringify(response)}`;
      return;
    }
    for (const event of (response['events'] ?? []) as Message[]) this.#events.push(eventOf(event));
  }
}

/** Reads all events from a member, at least up to the revision `through`. */
export async function readLog(member: Member, through: number): Promise<readonly Event[]> {
  // A range end of one zero byte means that the range has no upper bound.
  const everything = { key: EVERYTHING, rangeEnd: EVERYTHING, startRevision: 1 };
  const reader = new ResumingWatcher({ client: 'log', ...everything }, () => member);
  try {
    const done = () => through <= 1 || reader.seen >= through;
    await until(`${member.name} sends its events up to ${through}`, done, READ_MS_MAX);
    return reader.record(through).events;
  } finally {
    reader.close();
  }
}

function eventOf(event: Message): Event {
  const kv = event['kv'] as Message;
  const key = String(kv['key']);
  const revision = Number(kv['mod_revision']);
  if (event['type'] === 1) return { type: 'delete', revision, key };
  const lease = BigInt(String(kv['lease'] ?? 0));
  return { type: 'put', revision, key, value: String(kv['value'] ?? ''), lease };
}
