/** How this machine resolves host names: its hosts file, resolv.conf and nsswitch.conf. */

import { readFileSync, statSync } from 'node:fs';
import { hostname } from 'node:os';
import { HostsFile } from './hosts-file.ts';

export interface NameConfig {
  readonly hosts: HostsFile;
  readonly search: readonly string[];
  /** A name with at least this many dots is tried as it is before the search domains. */
  readonly ndots: number;
  /**
   * Whether the system may resolve names by means other than the hosts file and DNS, such as mDNS.
   */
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
    hosts: new HostsFile(read(`${etc}/hosts`)),
    search: search.filter((domain) => domain !== '.'),
    ndots: Number(options.findLast((option) => /^ndots:\d+$/.test(option))?.split(':')[1] ?? 1),
    hasOtherSources: platform !== 'linux' || !isPlain,
  };
}

function wordsOf(text: string): string[] {
  return text.match(/\S+/g) ?? [];
}

/** Returns `name` with and without each search domain, in the query order of resolv.conf(5). */
export function searchNames(name: string, { search, ndots }: NameConfig): string[] {
  if (name.endsWith('.')) return [name];
  const expanded = search.map((domain) => `${name}.${domain}`);
  return name.split('.').length > ndots ? [name, ...expanded] : [...expanded, name];
}

/** As in Go, changes to the files take effect within five seconds. */
const CHECK_MS = 5000;

/** Returns the current configuration, which is read again only after one of its files changed. */
export function cachedNameConfig(
  machine: () => Machine,
  versionOf: (path: string) => string,
  now: () => number,
): () => NameConfig {
  const versions = new Map<string, string>();
  let config: NameConfig | null = null;
  let checkedMs = 0;
  let host = '';
  return () => {
    if (config !== null && now() - checkedMs <= CHECK_MS) return config;
    checkedMs = now();
    const current = machine();
    const isSame = [...versions].every(([path, version]) => versionOf(path) === version);
    if (config !== null && isSame && current.hostname === host) return config;
    host = current.hostname;
    const read = (path: string): string => {
      versions.set(path, versionOf(path));
      return current.read(path);
    };
    config = readNameConfig({ ...current, read });
    return config;
  };
}

export const systemNameConfig = cachedNameConfig(
  () => ({
    platform: process.platform,
    env: process.env,
    hostname: hostname(),
    read: readIfPresent,
  }),
  fileVersion,
  () => performance.now(),
);

function fileVersion(path: string): string {
  try {
    const { ino, size, ctimeMs } = statSync(path);
    return `${ino} ${size} ${ctimeMs}`;
  } catch {
    return '';
  }
}

function readIfPresent(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return '';
  }
}
