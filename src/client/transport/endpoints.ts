/**
 * Chooses the endpoint for a call. The preferred endpoint is used until it fails, or stalls while
 * another one responds. A health probe distinguishes a stalled member from a slow request.
 */

import type { Key } from '../../base/types.ts';
import { ClientError } from '../errors.ts';
import { unaryMethods } from '../rpc.ts';
import type { Channel, Metadata } from '../runtime.ts';
import type { Waits } from '../waits.ts';
import { BACKGROUND_HEADER } from './background.ts';
import { Link } from './link.ts';
import { isEndpointFault } from './retry.ts';

/** A dial fails after this long, so that a retry can replace a connection attempt that hangs. */
const CONNECT_MS_MAX = 2000;
/**
 * A dial that timed out continues in the background for up to this total time, which is grpc-go's
 * connect timeout.
 */
const SLOW_CONNECT_MS_MAX = 20_000;
/** The head start of the preferred endpoint before the others are dialed too. */
const HEAD_START_MS = 250;
const PROBE_MS_MAX = 1000;

type OpenChannel = (url: string) => Channel | Promise<Channel>;

export class Endpoints {
  readonly #waits: Waits;
  readonly #openChannel: OpenChannel;
  /** The endpoint URLs, in order of preference. */
  #urls: readonly string[];
  readonly #links = new Map<string, Link>();
  /** All open channels, including those of retired links that still have calls in flight. */
  readonly #channels = new Set<Channel>();
  readonly #opening = new Map<string, Promise<Link>>();
  readonly #dialing = new Map<string, Promise<Link>>();
  /** Dials that timed out but continue in the background, at most one per URL. */
  readonly #slowDials = new Map<string, Promise<Link>>();
  readonly #nextCheckAt = new WeakMap<Link, number>();

  constructor(urls: readonly string[], waits: Waits, openChannel: OpenChannel) {
    this.#urls = [...new Set(urls)];
    this.#waits = waits;
    this.#openChannel = openChannel;
  }

  get urls(): readonly string[] {
    return this.#urls;
  }

  get #preferred(): string {
    return this.#urls[0] ?? '';
  }

  replace(urls: readonly string[]): void {
    const before = this.#urls;
    this.#urls = [...new Set([...before.filter((url) => urls.includes(url)), ...urls])];
    for (const url of before) if (!urls.includes(url)) this.#links.get(url)?.retire();
  }

  /** Returns the link to `url` if it is connected and not retired. */
  ready(url = this.#preferred): Link | undefined {
    const link = this.#links.get(url);
    return link?.isRetired === false && link.channel.isConnected ? link : undefined;
  }

  /** Creates the channel without dialing. */
  async open(url = this.#preferred): Promise<Link> {
    const known = this.#links.get(url);
    if (known?.isRetired === false) return known;
    return shared(this.#opening, url, async () => {
      const channel = await this.#openChannel(url);
      if (this.#waits.isClosed) channel.close();
      this.#waits.throwIfEnded(undefined);
      const link = new Link(url, channel, () => {
        if (this.#channels.delete(channel)) channel.close();
      });
      this.#channels.add(channel);
      this.#use(link);
      return link;
    });
  }

  /** Connects to `url`. Without one, races all endpoints, with a head start for the preferred. */
  async connect(url: string | undefined, timeoutMs: number): Promise<Link> {
    const preferred = this.#preferred;
    const others = this.#urls.slice(1);
    const first = this.#dial(url ?? preferred);
    if (url !== undefined || others.length === 0) return first;
    const deadline = this.#waits.now() + Math.min(HEAD_START_MS, timeoutMs / 4);
    try {
      return await this.#waits.join({ deadline }, first);
    } catch {
      this.#waits.throwIfEnded(undefined);
      const all = [first, ...others.map((other) => this.#dial(other))];
      const link = await Promise.any(all).catch(() => first);
      this.demote(preferred);
      this.#prefer(link.url);
      return link;
    }
  }

  demote(url: string): void {
    if (url === this.#preferred) this.#urls = [...this.#urls.slice(1), url];
  }

  /** Moves calls and streams away from `urls`, if there is another endpoint. */
  avoid(urls: readonly string[]): void {
    const others = this.#urls.filter((url) => !urls.includes(url));
    if (others.length === 0) return;
    this.#urls = [...new Set([...others, ...this.#urls])];
    for (const url of urls) this.#links.get(url)?.retire();
  }

  /**
   * Probes the health of `link`. If the probe fails or takes over `graceMs`, probes the other
   * endpoints too, and switches to the first healthy one.
   */
  async check(link: Link, graceMs: number, metadata: Metadata): Promise<void> {
    const now = this.#waits.now();
    if (link.isRetired || now < (this.#nextCheckAt.get(link) ?? now)) return;
    this.#nextCheckAt.set(link, now + graceMs);
    const own = this.#probe(link.url, metadata);
    const others = this.#urls.filter((url) => url !== link.url);
    const healthy = await this.#waits
      .join({ deadline: now + graceMs }, own)
      .catch(() => Promise.any([own, ...others.map((url) => this.#probe(url, metadata))]))
      // If no endpoint is healthy, keep the current one.
      .catch(() => link.url);
    if (healthy === link.url || link.isRetired) return;
    this.demote(link.url);
    this.#prefer(healthy);
    link.retire();
  }

  close(): void {
    for (const channel of this.#channels) channel.close();
    this.#channels.clear();
    this.#links.clear();
    this.#dialing.clear();
    this.#slowDials.clear();
  }

  #use(link: Link): void {
    const previous = this.#links.get(link.url);
    this.#links.set(link.url, link);
    previous?.retire();
  }

  #prefer(url: string): void {
    if (this.#urls.includes(url)) this.#urls = [url, ...this.#urls.filter((one) => one !== url)];
  }

  #dial(url: string): Promise<Link> {
    return shared(this.#dialing, url, async () => {
      this.#waits.throwIfEnded(undefined);
      const link = await this.open(url);
      if (link.channel.isConnected) return link;
      const deadline = this.#waits.now() + CONNECT_MS_MAX;
      const own = link.channel.connect().then(() => link);
      const slow = this.#slowDials.get(url)?.catch(() => own);
      try {
        return await this.#waits.join({ deadline }, Promise.race(slow ? [slow, own] : [own]));
      } catch (error) {
        const isLate = error instanceof ClientError && error.code === 'DEADLINE_EXCEEDED';
        if (isLate && !link.isRetired && !this.#slowDials.has(url)) this.#keepDialing(link, own);
        else link.retire();
        if (!isLate) throw error;
        const text = `Error while dialing: dial tcp ${url.replace(/^\w+:\/\//, '')}: i/o timeout`;
        throw new ClientError({ code: 'UNAVAILABLE', text, isUnsent: true });
      }
    });
  }

  #keepDialing(link: Link, connected: Promise<Link>): void {
    const { url } = link;
    this.#links.delete(url);
    const deadline = this.#waits.now() + SLOW_CONNECT_MS_MAX - CONNECT_MS_MAX;
    shared(this.#slowDials, url, async () => {
      await this.#waits.join({ deadline }, connected);
      const faster = this.ready(url);
      if (faster === undefined) this.#use(link);
      else link.retire();
      return faster ?? link;
    }).catch(() => link.retire());
  }

  /** Does a linearizable read, like `etcdctl endpoint health`. A denied read counts as healthy. */
  async #probe(url: string, metadata: Metadata): Promise<string> {
    const link = await this.#dial(url);
    const { range } = unaryMethods;
    const request = range.encode({ key: 'health' as Key, countOnly: true });
    const headers = { ...metadata, hasleader: 'true', [BACKGROUND_HEADER]: 'true' };
    const untrack = link.track();
    try {
      await this.#waits.wait({ deadline: this.#waits.now() + PROBE_MS_MAX }, (resolve, reject) =>
        link.sendUnary(range, request, headers, resolve, reject),
      );
    } catch (error) {
      if (!(error instanceof ClientError) || isEndpointFault(error)) throw error;
    } finally {
      untrack();
    }
    return url;
  }
}

/** Concurrent callers share one run of `start` per URL. */
function shared<T>(
  runs: Map<string, Promise<T>>,
  url: string,
  start: () => Promise<T>,
): Promise<T> {
  const run = runs.get(url) ?? start().finally(() => runs.delete(url));
  runs.set(url, run);
  return run;
}
