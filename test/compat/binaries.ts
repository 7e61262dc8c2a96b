// The executables that comparisons run. ETCD_NODE_CMD replaces the server under test, and
// ETCD_GO_CMD the reference etcd, which is otherwise built with Go. It is never optional.
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { referenceProgram } from '../support/go-programs.mjs';

const run = promisify(execFile);

export interface Ctl {
  readonly path: string;
  readonly version: string;
  /** Leading arguments, such as the path of a script. */
  readonly before?: readonly string[];
}

export interface Binaries {
  readonly node: readonly string[];
  readonly go: readonly string[];
  /** The etcd on the PATH, if its minor version is older than that of `go`. */
  readonly older: { readonly command: readonly string[]; readonly version: string } | null;
  /** Whether the reference is etcd 3.7, whose responses must be matched exactly. */
  readonly exact: boolean;
  readonly ctls: readonly Ctl[];
  readonly restorers: readonly Restorer[];
}

/** A tool that inspects and restores snapshots. */
export interface Restorer extends Ctl {
  /** The etcd of the same version. */
  readonly server: string;
}

export function nodeCommand(): readonly string[] {
  const built = fileURLToPath(new URL('../../dist/etcd.js', import.meta.url));
  const given = process.env['ETCD_NODE_CMD'];
  return given === undefined ? ['node', '--no-warnings', built] : split(given);
}

/** Rejects if the reference etcd is not cached and cannot be built. */
export async function findBinaries(): Promise<Binaries> {
  const explicit = process.env['ETCD_GO_CMD'];
  const onPath = findOnPath('etcd');
  const go = explicit === undefined ? [await referenceProgram('etcd')] : split(explicit);
  const exact = (await versionOf(go[0] ?? '')).startsWith('3.7.');
  const version = onPath === null ? '' : await versionOf(onPath);
  const isOlder = onPath !== null && exact && !version.startsWith('3.7.');
  return {
    node: nodeCommand(),
    go,
    older: isOlder ? { command: [onPath], version } : null,
    exact,
    ctls: await findCtls(),
    restorers: await findRestorers(),
  };
}

/** The reference etcdutl, and the etcdctl on the PATH if it predates etcdutl. */
async function findRestorers(): Promise<readonly Restorer[]> {
  const found: Restorer[] = [];
  const add = async (path: string | null, server: string | null): Promise<void> => {
    if (path === null || server === null) return;
    const version = await versionOf(path);
    if (version === (await versionOf(server))) found.push({ path, server, version });
  };
  const ctl = findOnPath('etcdctl');
  if (ctl !== null && /^3\.[0-4]\./.test(await versionOf(ctl))) await add(ctl, findOnPath('etcd'));
  await add(await referenceProgram('etcdutl'), await referenceProgram('etcd'));
  return found;
}

/** Every etcdctl to drive the servers with, the oldest first. */
async function findCtls(): Promise<readonly Ctl[]> {
  const explicit = process.env['ETCDCTL_CMDS'];
  const candidates =
    explicit === undefined
      ? [findOnPath('etcdctl'), await referenceProgram('etcdctl')]
      : explicit.split(delimiter);
  const found = new Map<string, Ctl>();
  for (const path of candidates) {
    if (path === null) continue;
    const version = await versionOf(path);
    if (!found.has(version)) found.set(version, { path, version });
  }
  return [...found.values()];
}

/** Whether `version` is older than major.minor. */
export function olderThan(version: string, major: number, minor: number): boolean {
  const [a = 0, b = 0] = version.split('.').map(Number);
  return a < major || (a === major && b < minor);
}

async function versionOf(path: string): Promise<string> {
  const argument = /(ctl|utl)$/.test(path) ? 'version' : '--version';
  const env = { PATH: process.env['PATH'] ?? '', ETCDCTL_API: '3' };
  const { stdout } = await run(path, [argument], { env });
  return /version: (\S+)/i.exec(stdout)?.[1] ?? 'unknown';
}

function findOnPath(name: string): string | null {
  for (const dir of (process.env['PATH'] ?? '').split(delimiter)) {
    const path = join(dir, name);
    if (dir !== '' && existsSync(path)) return path;
  }
  return null;
}

function split(command: string): readonly string[] {
  return command.split(' ').filter((part) => part !== '');
}
