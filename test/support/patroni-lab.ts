// Runs `etcd-node lab patroni` for tests. Its processes have the lab's directory in their
// arguments, which is how leftovers are found.
import {
  type ChildProcess,
  execFile,
  type SpawnOptions,
  spawn,
  spawnSync,
} from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterEach, beforeEach, expect, vi } from 'vitest';
import { commandOf } from './shipped.ts';

const ETCD = commandOf('etcd');
export const LAB_MS_MAX = 600_000;
const END_MS_MAX = 90_000;

const run = promisify(execFile);
export const isInstalled = ['patroni', 'psql'].every(
  (name) => spawnSync(name, ['--version']).status === 0,
);

let dir: string;
let labs: ChildProcess[];

/** Gives each test a directory, and stops its labs afterwards. */
export function useLab(): void {
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'etcd-lab-'));
    labs = [];
  });
  afterEach(async () => {
    for (const lab of labs) lab.kill('SIGKILL');
    await untilNothingIsLeft();
    await rm(dir, { recursive: true, force: true });
  }, LAB_MS_MAX);
}

export async function untilNothingIsLeft(): Promise<void> {
  await vi.waitFor(() => expect(left()).toEqual([]), { timeout: END_MS_MAX, interval: 200 });
}

/** What is in a TMPDIR, besides the compile cache that Node keeps there. */
export function temporaryFiles(directory: string): string[] {
  return readdirSync(directory).filter((name) => name !== 'node-compile-cache');
}

export const labDir = (): string => dir;

export interface Launched {
  readonly child: ChildProcess;
  /** All that it has printed so far. */
  output(): string;
  /** Throws if the lab exits without printing this. */
  printed(pattern: RegExp): Promise<void>;
  readonly exitCode: Promise<number | null>;
}

/** In a process group of its own, as in a terminal. Later flags win. */
export function launch(
  flags: readonly string[],
  options: SpawnOptions = {},
  command = ETCD,
): Launched {
  const [file, ...args] = [...command, 'lab', 'patroni', '--dir', dir, ...flags];
  const child = spawn(file, args, { detached: true, ...options });
  labs.push(child);
  let text = '';
  let isClosed = false;
  for (const stream of [child.stdout, child.stderr]) stream?.on('data', (data) => (text += data));
  const exitCode = once(child, 'close').then(([code]) => {
    isClosed = true;
    return code;
  });
  async function printed(pattern: RegExp): Promise<void> {
    await vi.waitUntil(() => isClosed || pattern.test(text), { timeout: LAB_MS_MAX });
    expect(text).toMatch(pattern);
  }
  return { child, output: () => text, printed, exitCode };
}

export async function start(...flags: string[]): Promise<ChildProcess> {
  const lab = launch(flags, { stdio: ['ignore', 'pipe', 'pipe'] });
  await lab.printed(/^Commands/m);
  return lab.child;
}

async function outputOf([file = '', ...args]: readonly string[]): Promise<string> {
  return (await run(file, args)).stdout;
}

export async function patronictl(...words: string[]): Promise<string> {
  return (await run('patronictl', ['-c', join(dir, 'pg1.yml'), ...words])).stdout;
}

export async function etcdctl(...words: string[]): Promise<string> {
  const url = /^advertise-client-urls: (.*)/m.exec(readFileSync(join(dir, 'etcd1.yml'), 'utf8'));
  const args = [`--endpoints=${url?.[1]}`, '--command-timeout=60s', ...words];
  return outputOf([...commandOf('etcdctl'), ...args]);
}

/** Waits as long as a failover may take on a busy machine. */
export const eventually = <T>(read: () => T) =>
  expect.poll(read, { timeout: 180_000, interval: 500 });

export async function ask(...words: string[]): Promise<string> {
  return outputOf([...ETCD, 'lab', 'patroni', '--dir', dir, ...words]);
}

/** On the node with this number, or else on whichever takes writes. */
export async function sql(statement: string, node?: number): Promise<string> {
  const ports = /^port=(.*)/m.exec(readFileSync(join(dir, 'pg_service.conf'), 'utf8'))?.[1] ?? '';
  const at = node === undefined ? '' : ` host=127.0.0.1 port=${ports.split(',')[node - 1]}`;
  const env = { ...process.env, PGSERVICEFILE: join(dir, 'pg_service.conf') };
  return (await run('psql', [`service=lab${at}`, '-Atc', statement], { env })).stdout.trim();
}

export const left = (of = dir): string[] => processes(of).map(({ words }) => words);

export const pidsOf = (pattern: RegExp): number[] =>
  processes(dir).flatMap(({ pid, words }) => (pattern.test(words) ? [pid] : []));

function processes(of: string): { pid: number; words: string }[] {
  return readdirSync('/proc').flatMap((pid) => {
    if (!/^\d+$/.test(pid)) return [];
    try {
      const words = readFileSync(`/proc/${pid}/cmdline`, 'latin1').replaceAll('\0', ' ');
      return words.includes(of) ? [{ pid: Number(pid), words }] : [];
    } catch {
      // It has ended meanwhile.
      return [];
    }
  });
}

export const leaderIn = (table: string): string | undefined =>
  /\| (pg\d) .* Leader /.exec(table)?.[1];
