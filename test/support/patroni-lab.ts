// Runs `etcd-node lab patroni` for tests. Its processes have the lab's directory in their
// arguments, which is how leftovers are found.
import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { afterEach, beforeEach, expect, vi } from 'vitest';

const PROGRAM = join(process.cwd(), 'dist/etcd.js');
export const LAB_MS_MAX = 600_000;
const END_MS_MAX = 40_000;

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

export async function start(...flags: string[]): Promise<ChildProcess> {
  const args = [PROGRAM, 'lab', 'patroni', '--dir', dir, ...flags];
  const lab = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  labs.push(lab);
  const said = [];
  for await (const line of createInterface({ input: lab.stdout })) {
    said.push(line);
    if (line.startsWith('Commands')) return lab;
  }
  throw new Error(said.join('\n'));
}

export async function ask(...words: string[]): Promise<string> {
  const args = [PROGRAM, 'lab', 'patroni', '--dir', dir, ...words];
  return (await run(process.execPath, args)).stdout;
}

export async function sql(statement: string): Promise<string> {
  const env = { ...process.env, PGSERVICEFILE: join(dir, 'pg_service.conf') };
  return (await run('psql', ['service=lab', '-Atc', statement], { env })).stdout.trim();
}

export function left(of = dir): string[] {
  return readdirSync('/proc').flatMap((pid) => {
    if (!/^\d+$/.test(pid)) return [];
    try {
      const words = readFileSync(`/proc/${pid}/cmdline`, 'latin1').replaceAll('\0', ' ');
      return words.includes(of) ? [words] : [];
    } catch {
      // It has ended meanwhile.
      return [];
    }
  });
}

export const leaderIn = (table: string): string | undefined =>
  /\| (pg\d) .* Leader /.exec(table)?.[1];
