/** How this machine resolves host names: its hosts file, resolv.conf and nsswitch.conf. */

import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { hostname } from 'node:os';

export interface NameConfig {
  /** Addresses by lower-case name. */
  readonly hosts: ReadonlyMap<string, readonly string[]>;
  readonly search: readonly string[];
  /** A name with at least this many dots is tried as it is before the search domains. */
  readonly ndots: number;
  /** The system may know names that are neither in the hosts file nor in DNS. */
  readonly hasOtherSources: boolean;
}

interface Machine {
  readonly platform: string;
  readonly hostname: string;
  readonly env: Readonly<Record<string, string | undefined>>;
  /** Returns '' for a file that cannot be read. */
  readonly read: (path: string) => string;
}

export function readNameConfig({ platform, hostname, env, read }: Machine): NameConfig {
  const { SystemRoot = 'C:/Windows', LOCALDOMAIN, RES_OPTIONS = '' } = env;
  const etc = platform === 'win32' ? `${SystemRoot}/System32/drivers/etc` : '/etc';
  const linesOf = (file: string): string[][] =>
    read(`${etc}/${file}`)
      .split('\n')
      .map((line) => wordsOf(line.replace(/[#;].*/, '')));
  const resolv = linesOf('resolv.conf');
  const listed = resolv.findLast(([key]) => key === 'search' || key === 'domain')?.slice(1);
  const ownDomain = wordsOf(hostname.replace(/^[^.]*\.?/, ''));
  const search = LOCALDOMAIN === undefined ? (listed ?? ownDomain) : wordsOf(LOCALDOMAIN);
  const options = [...resolv.filter(([key]) => key === 'options').flat(), ...wordsOf(RES_OPTIONS)];
  const sources = linesOf('nsswitch.conf').find(([key]) => key?.startsWith('hosts:'));
  const isPlain = sources === undefined || sources.join(' ') === 'hosts: files dns';
  return {
    hosts: hostsOf(linesOf('hosts')),
    search: search.filter((domain) => domain !== '.'),
    ndots: Number(options.findLast((option) => /^ndots:\d+$/.test(option))?.split(':')[1] ?? 1),
    hasOtherSources: platform !== 'linux' || !isPlain,
  };
}

function wordsOf(text: string): string[] {
  return text.match(/\S+/g) ?? [];
}

function hostsOf(lines: readonly string[][]): NameConfig['hosts'] {
  const hosts = new Map<string, string[]>();
  for (const [address = '', ...names] of lines) {
    if (isIP(address) === 0) continue;
    for (const name of names.map((each) => each.toLowerCase().replace(/\.$/, ''))) {
      hosts.set(name, [...(hosts.get(name) ?? []), address]);
    }
  }
  // Windows and minimal container images do not list it.
  if (!hosts.has('localhost')) hosts.set('localhost', ['127.0.0.1', '::1']);
  return hosts;
}

/** The names to query, in the order of resolv.conf(5). */
export function searchNames(name: string, { search, ndots }: NameConfig): string[] {
  if (name.endsWith('.')) return [name];
  const expanded = search.map((domain) => `${name}.${domain}`);
  return name.split('.').length > ndots ? [name, ...expanded] : [...expanded, name];
}

/** As in Go, changes to the files take effect within five seconds. */
const CACHE_MS = 5000;
let cached: { readonly config: NameConfig; readonly readAtMs: number } | null = null;

export function systemNameConfig(): NameConfig {
  if (cached === null || performance.now() - cached.readAtMs > CACHE_MS) {
    const { platform, env } = process;
    const config = readNameConfig({ platform, env, hostname: hostname(), read: readIfPresent });
    cached = { config, readAtMs: performance.now() };
  }
  return cached.config;
}

function readIfPresent(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return '';
  }
}
