/** The servers that are compared: builds of etcd-node, and etcd. */

import { existsSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join, resolve } from 'node:path';
import { referenceProgram } from '../test/support/go-programs.mjs';
import { builtRelease, RELEASES } from '../test/support/releases.mjs';
import { PRINT_STATUS, peakMib, run } from './processes.ts';

export interface Side {
  readonly label: string;
  readonly server: readonly string[];
  readonly etcdctl: readonly string[];
  readonly isGo?: true;
  /** The npm package's files. They are missing for etcd, a deb and an archive. */
  readonly build: { readonly node: string; readonly dist: string } | null;
  /** The peak RSS of a Node process that does nothing; 0 for etcd. */
  readonly bareMib: number;
}

async function git(...args: string[]): Promise<string> {
  return (await run(['git', '-C', import.meta.dirname, ...args])).output.trim();
}

/** The last commit that changed the build, so that a commit of docs does not stop `--resume`. */
export async function ownCommit(): Promise<string> {
  const inputs = ['--', '../src', '../packaging', '../rolldown.config.ts', '../package-lock.json'];
  const commit = await git('log', '-1', '--abbrev=7', '--format=%h', ...inputs);
  return (await git('status', '--porcelain', ...inputs)) === '' ? commit : `${commit} with changes`;
}

async function bareMibOf(node: string): Promise<number> {
  return peakMib((await run([node, '-e', PRINT_STATUS])).log);
}

/** Returns a new directory, which is removed at exit. */
function scratchDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'etcd-bench-package-'));
  process.once('exit', () => rmSync(directory, { recursive: true }));
  return directory;
}

async function programsOf(archive: string): Promise<Pick<Side, 'server' | 'etcdctl'>> {
  const root = scratchDirectory();
  await run(['tar', '-xzf', archive, '-C', root, '--strip-components=1']);
  return { server: [join(root, 'etcd')], etcdctl: [join(root, 'etcdctl')] };
}

/** Replaces the programs of this checkout's side with its executable, which it builds. */
export async function withExecutable(side: Side): Promise<Side> {
  const out = scratchDirectory();
  const script = join(import.meta.dirname, '../scripts/package.mjs');
  const flags = ['--only', 'archive', '--arch', process.arch, '--out', out];
  await run([process.execPath, script, ...flags], process.env);
  const [archive = ''] = readdirSync(out).filter((name) => name.endsWith('.tar.gz'));
  return { ...side, ...(await programsOf(join(out, archive))) };
}

/** Unpacks a deb for the duration of the run. One that contains no Node finds `node` on its PATH. */
async function debSide(label: string, deb: string, node: string): Promise<Side> {
  const root = scratchDirectory();
  await run(['dpkg-deb', '--extract', deb, root]);
  const bin = join(root, 'usr/bin');
  symlinkSync((await run([node, '-p', 'process.execPath'])).output.trim(), join(bin, 'node'));
  const env = ['env', `PATH=${bin}:/usr/bin`];
  return {
    label: basename(label),
    server: [...env, join(bin, 'etcd')],
    etcdctl: [...env, join(bin, 'etcdctl')],
    build: null,
    bareMib: await bareMibOf(node),
  };
}

/** `directory` is a dist directory, a checkout that has one, a deb or an archive. */
export async function buildSide(label: string, directory: string, node: string): Promise<Side> {
  if (directory.endsWith('.deb')) return debSide(label, directory, node);
  if (directory.endsWith('.tar.gz')) {
    const programs = await programsOf(directory);
    return { label: basename(label), ...programs, build: null, bareMib: await bareMibOf(node) };
  }
  const dist = [resolve(directory), resolve(directory, 'dist')].find((path) =>
    existsSync(join(path, 'etcd.js')),
  );
  if (dist === undefined) throw new Error(`${directory} has no etcd.js: build it first`);
  return {
    label,
    server: [node, join(dist, 'etcd.js')],
    etcdctl: [node, join(dist, 'etcdctl.js')],
    build: { node, dist },
    bareMib: await bareMibOf(node),
  };
}

export async function etcdSide(server: string, etcdctl: string): Promise<Side> {
  const version = /etcd Version: (\S+)/.exec((await run([server, '--version'])).output)?.[1];
  if (version === undefined) throw new Error(`${server} is not etcd`);
  return {
    label: `etcd ${version}`,
    server: [server],
    etcdctl: [etcdctl],
    isGo: true,
    build: null,
    bareMib: 0,
  };
}

/** `name` is `etcd`, a directory with a build, a deb, an archive, a released version or a commit. */
export async function otherSide(name: string, node: string): Promise<Side> {
  if (name === 'etcd') {
    return etcdSide(await referenceProgram('etcd'), await referenceProgram('etcdctl'));
  }
  if (existsSync(name)) return buildSide(name, name, node);
  if (RELEASES.includes(name)) return buildSide(name, await builtRelease(name), node);
  // Builds are cached by name, and a branch moves.
  const commit = await git('rev-parse', '--verify', '--short=7', `${name}^{commit}`).catch(() => {
    throw new Error(`--against: ${name} is not "etcd", a directory or a commit`);
  });
  return buildSide(commit, await builtRelease(commit), node);
}
