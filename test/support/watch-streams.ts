/** One watch on a connection of its own, over gRPC or JSON. Unlike a client, it never resumes. */

import { once } from 'node:events';
import { request as httpRequest, type IncomingMessage } from 'node:http';
import { connect } from 'node:http2';
import { createInterface } from 'node:readline';
import { onTestFinished } from 'vitest';
import { keyFromText } from '../../src/base/types.ts';
import { streamMethods } from '../../src/client/rpc.ts';
import { eventOf, WATCH_DEFAULTS } from '../../src/client/watch/events.ts';
import { frame, messagesOf } from './grpc.ts';
import { eventually } from './until.ts';

/** The flow-control window of a gRPC stream. It is small, so that a pause soon fills the stream. */
const WINDOW_BYTES = 1024;

export interface WatchOptions {
  readonly from: string;
  readonly to: string;
  readonly token?: string | undefined;
  readonly watchId?: number;
  readonly startRevision?: number;
  readonly prevKv?: boolean;
  readonly fragment?: boolean;
  readonly progressNotify?: boolean;
}

export interface SeenEvent {
  readonly revision: number;
  readonly key: string;
  /** The value is null for a deletion. */
  readonly value: string | null;
  readonly previous: string | null;
}

interface Response {
  readonly revision: number;
  readonly events: readonly SeenEvent[];
  readonly canceled: boolean;
  readonly compactRevision: number;
  readonly fragment: boolean;
}

export class SeenWatch {
  readonly events: SeenEvent[] = [];
  /** The revision of the `created` response. */
  createdAt = 0;
  compactRevision = 0;
  responses = 0;
  fragments = 0;
  /** Why the watch is over, or null while it is open. */
  ended: string | null = null;
  #paused: Promise<void> | undefined;
  #resume: (() => void) | undefined;

  static async of(responses: AsyncIterable<Response>): Promise<SeenWatch> {
    const watch = new SeenWatch();
    watch.#read(responses).catch((error: unknown) => {
      watch.ended ??= String(error);
    });
    await eventually(() => watch.createdAt > 0 || watch.ended !== null);
    return watch;
  }

  /** Stops reading after the next response. */
  pause(): void {
    this.#paused ??= new Promise((resolve) => {
      this.#resume = resolve;
    });
  }

  resume(): void {
    this.#resume?.();
    this.#paused = undefined;
  }

  /** Takes a whole response, as a client does once it has the last fragment. */
  #add(events: readonly SeenEvent[]): void {
    const [first] = events;
    if (first !== undefined && first.revision <= (this.events.at(-1)?.revision ?? 0)) {
      throw new Error(`revision ${first.revision} is split or repeated`);
    }
    for (const event of events) this.events.push(event);
  }

  async #read(responses: AsyncIterable<Response>): Promise<void> {
    let unfinished: SeenEvent[] = [];
    for await (const { revision, events, canceled, compactRevision, fragment } of responses) {
      this.createdAt ||= revision;
      this.responses++;
      this.compactRevision = compactRevision;
      unfinished = unfinished.concat(events);
      if (fragment) this.fragments++;
      else this.#add(unfinished.splice(0));
      if (canceled) this.ended = compactRevision > 0 ? 'compacted' : 'cancelled';
      await this.#paused;
    }
    this.ended ??= 'closed';
  }
}

export function watchOverGrpc(url: string, options: WatchOptions): Promise<SeenWatch> {
  const { from, to, token, ...rest } = options;
  const { path, encode, decode } = streamMethods.watch;
  const session = connect(url, { settings: { initialWindowSize: WINDOW_BYTES } });
  // The stream reports the same error.
  session.on('error', () => undefined);
  onTestFinished(() => session.destroy());
  const grpc = { ':method': 'POST', ':path': `/${path}`, 'content-type': 'application/grpc' };
  const stream = session.request({ ...grpc, ...(token && { token }) });
  const value = { ...WATCH_DEFAULTS, ...rest, key: keyFromText(from), rangeEnd: keyFromText(to) };
  stream.write(frame(encode({ requestUnion: { case: 'createRequest', value } })));
  async function* responses(): AsyncGenerator<Response> {
    for await (const message of messagesOf(stream)) {
      const response = decode(message);
      const events = response.events.map(eventOf).map((event) => ({
        revision: event.modRevision,
        key: event.key,
        value: event.type === 'put' ? event.value : null,
        previous: event.previous?.value ?? null,
      }));
      yield { ...response, revision: response.header?.revision ?? 0, events };
    }
  }
  return SeenWatch.of(responses());
}

interface JsonEvent {
  readonly type?: 'DELETE';
  readonly kv: { readonly key: string; readonly value?: string; readonly mod_revision: string };
  readonly prev_kv?: { readonly value?: string };
}

export async function watchOverJson(url: string, options: WatchOptions): Promise<SeenWatch> {
  const { from, to, token, ...rest } = options;
  const headers = token === undefined ? {} : { authorization: token };
  const call = httpRequest(`${url}/v3/watch`, { method: 'POST', headers, agent: false });
  onTestFinished(() => void call.destroy());
  call.end(JSON.stringify({ create_request: { ...rest, key: btoa(from), range_end: btoa(to) } }));
  const [input] = (await once(call, 'response')) as [IncomingMessage];
  async function* responses(): AsyncGenerator<Response> {
    for await (const line of createInterface({ input })) {
      const { header, events = [], canceled, compact_revision, fragment } = JSON.parse(line).result;
      yield {
        revision: Number(header.revision ?? 0),
        events: events.map(({ type, kv, prev_kv }: JsonEvent) => ({
          revision: Number(kv.mod_revision),
          key: atob(kv.key),
          value: type === 'DELETE' ? null : atob(kv.value ?? ''),
          previous: prev_kv === undefined ? null : atob(prev_kv.value ?? ''),
        })),
        canceled: canceled === true,
        compactRevision: Number(compact_revision ?? 0),
        fragment: fragment === true,
      };
    }
  }
  return SeenWatch.of(responses());
}
