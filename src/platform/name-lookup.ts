/**
 * Host name lookups that delay neither each other nor the disk.
 *
 * `dns.lookup` blocks a thread of libuv's pool, which also runs disk syncs, and cannot be
 * cancelled; two unanswered lookups hold up all others. So, like Go, we read the hosts file and
 * query DNS directly if the system has no other sources. If it has (mDNS, macOS, Windows), its
 * resolver gets one lookup at a time, and a direct DNS query races any lookup that is slow.
 */

import { lookup, lookupService, Resolver } from 'node:dns/promises';
import { isIP, type LookupFunction } from 'node:net';
import { type NameConfig, searchNames, systemNameConfig } from './name-config.ts';

/** How long the system's resolver may take before a direct DNS query is started in parallel. */
const HEAD_START_MS = 100;
/** Limit: the number of names queued for the system's resolver. Further ones go straight to DNS. */
const SYSTEM_QUEUE_MAX = 64;

type Found = Promise<readonly string[]>;

interface NameSources {
  readonly config: () => NameConfig;
  readonly dns: () => Record<'resolve4' | 'resolve6' | 'reverse', (subject: string) => Found>;
  /** Maps a name to its addresses, or an address to its names. */
  readonly system: (subject: string) => Found;
}

export class NameLookup {
  readonly #sources: NameSources;
  /** Lookups in flight, which repeated connection attempts share. */
  readonly #direct = new Map<string, Found>();
  readonly #system = new Map<string, Found>();
  #systemIdle: Promise<unknown> = Promise.resolve();

  constructor(sources: NameSources) {
    this.#sources = sources;
  }

  /** Resolves with at least one address, IPv4 first, or rejects with a DNS error code. */
  async addresses(name: string): Found {
    if (isIP(name) !== 0) return [name];
    const config = this.#sources.config();
    const listed = config.hosts.addresses(name);
    const query = (): Found => this.#query(searchNames(name, config));
    const found = listed.length > 0 ? listed : await this.#find(name, query);
    return found.toSorted((a, b) => isIP(a) - isIP(b));
  }

  /** Returns the host names of an IP address (a reverse lookup). */
  async names(address: string): Found {
    const listed = this.#sources.config().hosts.names(address);
    if (listed.length > 0) return listed;
    return this.#find(address, () => this.#sources.dns().reverse(address));
  }

  #find(subject: string, query: () => Found): Found {
    const direct = (): Found => shared(this.#direct, subject, query);
    if (!this.#sources.config().hasOtherSources) return direct();
    if (this.#system.size >= SYSTEM_QUEUE_MAX) return direct();
    const system = shared(this.#system, subject, () => {
      const found = this.#systemIdle.then(() => this.#sources.system(subject));
      this.#systemIdle = Promise.allSettled([found]);
      return found;
    });
    return new Promise((resolve, reject) => {
      // Ignore a failed DNS query, because the system's resolver may find the name elsewhere.
      const timer = setTimeout(() => direct().then(resolve, () => undefined), HEAD_START_MS);
      system.then(resolve, reject).finally(() => clearTimeout(timer));
    });
  }

  async #query(candidates: readonly string[]): Found {
    const dns = this.#sources.dns();
    let failure: unknown = new Error('no such host');
    for (const name of candidates) {
      const results = await Promise.allSettled([dns.resolve4(name), dns.resolve6(name)]);
      const found = results.flatMap((one) => (one.status === 'fulfilled' ? one.value : []));
      if (found.length > 0) return found;
      if (results[0].status === 'rejected') failure = results[0].reason;
    }
    throw failure;
  }
}

function shared(inFlight: Map<string, Found>, subject: string, start: () => Found): Found {
  return inFlight.getOrInsertComputed(subject, () =>
    start().finally(() => inFlight.delete(subject)),
  );
}

export const nameLookup = new NameLookup({
  config: systemNameConfig,
  dns: () => new Resolver({ timeout: 3000, tries: 2 }),
  async system(subject) {
    if (isIP(subject) !== 0) return [(await lookupService(subject, 0)).hostname];
    return (await lookup(subject, { all: true })).map(({ address }) => address);
  },
});

export const socketLookup: LookupFunction = (name, options, done) => {
  nameLookup.addresses(name).then(
    (addresses) => {
      const all = addresses.map((address) => ({ address, family: isIP(address) }));
      const best = all.find(({ family }) => family === options.family) ?? all[0];
      if (options.all === true || best === undefined) done(null, all);
      else done(null, best.address, best.family);
    },
    (error: NodeJS.ErrnoException) => done(error, []),
  );
};
