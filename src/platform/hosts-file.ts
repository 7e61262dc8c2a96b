/**
 * Lookups in a hosts file. Blocklists can make it hundreds of thousands of lines long, and indexing
 * those would stall the event loop for seconds. So the text is searched, and results are cached.
 */

import { isIP } from 'node:net';

/** Limit: the number of cached results, since any remote address can cause a reverse lookup. */
const RESULTS_MAX = 1000;
/** The addresses of localhost if the hosts file omits it, as on Windows and in minimal images. */
const LOOPBACK = ['127.0.0.1', '::1'];

export class HostsFile {
  readonly #text: string;
  readonly #results = new Map<string, readonly string[]>();

  constructor(text: string) {
    this.#text = text;
  }

  /** The addresses of a name, in file order; empty if it is not listed. */
  addresses(given: string): readonly string[] {
    const name = canonical(given);
    return this.#cached(`name ${name}`, () => {
      const found = new Set<string>();
      for (const [address = '', ...names] of this.#linesWith(name)) {
        if (isIP(address) !== 0 && names.map(canonical).includes(name)) found.add(address);
      }
      return found.size === 0 && name === 'localhost' ? LOOPBACK : [...found];
    });
  }

  /** The names of an address, in file order and lower case. */
  names(address: string): readonly string[] {
    return this.#cached(`address ${address}`, () => {
      const found: string[] = [];
      for (const [first, ...names] of this.#linesWith(address)) {
        if (first === address) for (const name of names) found.push(canonical(name));
      }
      const isImplied =
        this.addresses('localhost').includes(address) && !found.includes('localhost');
      return isImplied ? [...found, 'localhost'] : found;
    });
  }

  #cached(key: string, find: () => readonly string[]): readonly string[] {
    const result = this.#results.get(key) ?? find();
    if (this.#results.size >= RESULTS_MAX) this.#results.clear();
    this.#results.set(key, result);
    return result;
  }

  /** The words, without comments, of each line that may contain `word`. */
  *#linesWith(word: string): Generator<string[]> {
    if (!/^\S+$/.test(word)) return;
    const literal = RegExp.escape(word);
    for (const match of this.#text.matchAll(new RegExp(`(?<!\\S)${literal}(?![\\w-]).*`, 'gi'))) {
      const start = this.#text.lastIndexOf('\n', match.index) + 1;
      const line = this.#text.slice(start, match.index + match[0].length);
      yield line.replace(/[#;].*/, '').match(/\S+/g) ?? [];
    }
  }
}

function canonical(name: string): string {
  return name.toLowerCase().replace(/\.$/, '');
}
