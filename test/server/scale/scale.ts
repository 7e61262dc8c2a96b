// Runs members under heavy loads, and measures the effect on another client. A new case is
//
//   atScale('100 000 keys deleted at once', {}, async (site) => {
//     await fill(site, { keys: 100_000, prefix: 'gone/', together: 100 });
//     const range = { key: Buffer.from('gone/'), range_end: Buffer.from('gone0') };
//     await measure(site, 'delete', async () => {
//       const answer = await site.api.must('KV/DeleteRange', range);
//       expect(answer['deleted']).toBe('100000');
//     });
//   });
//
// `measure` asserts that every member is running and that no event loop turn took more than
// TURN_MS_MAX of CPU time, and returns the figures for further assertions. Keys under `paced/`
// belong to the bystander, a process that puts every few milliseconds while `measure` runs.
//
//   npm run scale                                   this build only, in a few minutes
//   SCALE=full npm run scale                        longer, and the same on etcd, for the table
//   npx vitest run --project scale test/server/scale/keys.long.test.ts      after a build
//
// RESULTS names a file for the table.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import { describe, expect, it, type TestContext } from 'vitest';
import { Api } from '../../cluster/support/api.ts';
import { type Cluster, withCluster } from '../../cluster/support/cluster.ts';
import type { Member } from '../../cluster/support/member.ts';
import type { Program } from '../../cluster/support/programs.ts';
import { findBinaries, nodeCommand } from '../../compat/binaries.ts';
import { longestTurn, monotonicMs, type Turns } from '../../support/turns.ts';
import { until } from '../../support/until.ts';
import type { Loads } from './loads.ts';

/** Runs longer cases, and runs them on etcd too. */
export const isFull = process.env['SCALE'] === 'full';
/** CPU time. Turns take under 100 ms on an idle machine, and have taken 110 ms on a busy one. */
export const TURN_MS_MAX = 200;

const CASE_MS_MAX = 240_000;
/** After this time, the table records that etcd did not finish, and the next case starts. */
const ETCD_MS_MAX = 60_000;
const CALL_MS_MAX = 120_000;
const TURNS = new URL('../../support/turns.mjs', import.meta.url);
const LOADS = join(import.meta.dirname, 'loads.ts');

export interface ScaleOptions {
  /** Default: 1. */
  readonly members?: 1 | 3;
  readonly flags?: readonly string[];
  /** The V8 heap limit for members of this build. Default: Node's. */
  readonly heapMiB?: number;
}

interface Subject {
  readonly side: Row['side'];
  readonly program: Program;
  /** The directory in which members of this build record their event loop turns. */
  readonly turns?: string;
  readonly rows: Row[];
}

export interface Site extends Subject {
  readonly cluster: Cluster;
  /** The member that receives the load: the initial leader. */
  readonly member: Member;
  /** Its API, with a timeout long enough for large responses. */
  readonly api: Api;
}

/** The cost of one operation, and its effect on other clients. */
export interface Figures {
  readonly ms: number;
  /** The maximum over all members, or null for etcd. */
  readonly turnMs: Turns['turnMs'] | null;
  readonly ranMs: Turns['ranMs'] | null;
  readonly gcMs: Turns['gcMs'] | null;
  /** Puts of the bystander: the longest, and the 99th percentile. */
  readonly putMaxMs: number;
  readonly putP99Ms: number;
  /** The peak RSS of the largest member during the operation. */
  readonly residentMiB: number;
}

export interface Row {
  readonly what: string;
  readonly side: 'ours' | 'etcd';
  readonly figures: Figures | { readonly failed: string };
}

declare module 'vitest' {
  interface TaskMeta {
    rows?: readonly Row[];
  }
}

/** Defines a test of this build. `SCALE=full` adds etcd, whose failures only go into the table. */
export function atScale(
  name: string,
  options: ScaleOptions,
  story: (site: Site) => Promise<void>,
): void {
  const run = async (task: TestContext['task'], subject: Omit<Subject, 'rows'>): Promise<void> => {
    const rows: Row[] = [];
    task.meta.rows = rows;
    try {
      await withSite(options, { ...subject, rows }, story);
    } catch (error) {
      const [failed = ''] = String(error instanceof Error ? error.message : error).split('\n');
      rows.push({ what: 'all', side: subject.side, figures: { failed: failed.slice(0, 300) } });
      if (subject.side === 'ours') throw error;
    }
  };
  describe(name, { timeout: CASE_MS_MAX }, () => {
    it('this build', async ({ task }) => {
      const turns = await mkdtemp(join(tmpdir(), 'etcd-turns-'));
      try {
        await run(task, { side: 'ours', program: oursWith(turns, options), turns });
      } finally {
        await rm(turns, { recursive: true, force: true });
      }
    });
    // etcd's memory has no such limit.
    if (!isFull || options.heapMiB !== undefined) return;
    it('etcd', async ({ task }) => {
      const { go } = await findBinaries();
      if (go === null) throw new Error('no etcd here: ETCD_GO_CMD names one');
      await run(task, { side: 'etcd', program: { label: 'etcd', command: go, version: '' } });
    });
  });
}

function oursWith(turns: string, { heapMiB }: ScaleOptions): Program {
  const [node = '', ...rest] = nodeCommand();
  const script = resolve(rest.at(-1) ?? '');
  // The heap limit includes the young generation, whose default size depends on the runtime.
  const heap =
    heapMiB === undefined ? [] : [`--max-old-space-size=${heapMiB}`, '--max-semi-space-size=16'];
  const command = [node, ...heap, ...rest.slice(0, -1), '--import', TURNS.href, script];
  return { label: 'ours', command: ['env', `TURNS=${turns}`, ...command], version: '' };
}

async function withSite(
  { members = 1, flags = [] }: ScaleOptions,
  subject: Subject,
  story: (site: Site) => Promise<void>,
): Promise<void> {
  await withCluster({ ctl: '', flags }, async (cluster) => {
    await cluster.bootstrap(Array.from({ length: members }, () => subject.program));
    const member = await cluster.leader();
    const api = new Api(member.endpoint, CALL_MS_MAX);
    try {
      await story({ cluster, member, api, ...subject });
    } finally {
      api.close();
    }
  });
}

/** Runs a load of loads.ts in its own process. `stop` closes its stdin. */
export async function runLoad<Name extends keyof Loads>(
  { member }: Site,
  name: Name,
  options: Parameters<Loads[Name]>[0],
  stop?: AbortSignal,
): Promise<Awaited<ReturnType<Loads[Name]>>> {
  const child = spawn(process.execPath, [LOADS, name, member.url, JSON.stringify(options)]);
  stop?.addEventListener('abort', () => child.stdin.end());
  const [output, log, [code]] = await Promise.all([
    text(child.stdout),
    text(child.stderr),
    once(child, 'close'),
  ]);
  if (code === 0) return JSON.parse(output);
  throw new Error(`the load ${name} exited with code ${code}:\n${log}`);
}

export function fill(site: Site, options: Parameters<Loads['fill']>[0]): Promise<void> {
  return runLoad(site, 'fill', options);
}

type BystanderOptions = Parameters<Loads['bystander']>[0];

/** Runs `work` while the bystander puts, then records and checks the figures. */
export async function measure(
  site: Site,
  what: string,
  work: () => Promise<void>,
  puts: BystanderOptions = {},
): Promise<Figures> {
  const { members } = site.cluster;
  const bystander = await startBystander(site, puts);
  for (const { pid } of members) writeFileSync(`/proc/${pid}/clear_refs`, '5');
  const from = monotonicMs();
  let isDone = true;
  try {
    if (site.side === 'ours') await work();
    else isDone = await isDoneWithin(ETCD_MS_MAX, work());
  } finally {
    bystander.stop();
  }
  const to = monotonicMs();
  const residentMiB = Math.max(...members.map(({ pid }) => residentPeakMiB(pid)));
  const { samples, missing } = await bystander.ended;
  expect(missing, 'acknowledged puts that are not stored').toBe(0);
  const during = samples.filter(({ sentAt, ms }) => sentAt <= to && sentAt + ms >= from);
  const { turns } = site;
  const longest = turns === undefined ? null : await turnsOf(members, turns, [from, to]);
  const figures: Figures = {
    ms: Math.round(to - from),
    ...(longest ?? { turnMs: null, ranMs: null, gcMs: null }),
    ...latencyFigures(during.map(({ ms }) => ms)),
    residentMiB,
  };
  site.rows.push({ what, side: site.side, figures });
  if (!isDone) throw new Error(`${what}: not done after ${ETCD_MS_MAX / 1000} s`);
  for (const member of members) expect(member.running, member.tail()).toBe(true);
  expect.soft(longest?.ranMs ?? 0, `longest turn: ${what}`).toBeLessThanOrEqual(TURN_MS_MAX);
  return figures;
}

async function isDoneWithin(ms: number, work: Promise<void>): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined;
  const over = new Promise<false>((resolve) => {
    timer = setTimeout(resolve, ms, false);
  });
  const isDone = await Promise.race([work.then(() => true), over]);
  clearTimeout(timer);
  return isDone;
}

/** Resolves once the bystander's first put is stored. */
async function startBystander(site: Site, options: BystanderOptions) {
  const first = { key: Buffer.from('paced/000000000') };
  const modRevision = async (): Promise<number> => {
    const { kvs = [] } = await site.api.must('KV/Range', first);
    return Number((kvs as { mod_revision: string }[])[0]?.mod_revision ?? 0);
  };
  const before = await modRevision();
  const stop = new AbortController();
  const ended = runLoad(site, 'bystander', options, stop.signal);
  // `measure` awaits it later, unless the test has failed by then.
  ended.catch(() => undefined);
  await until('the bystander puts', async () => (await modRevision()) > before);
  return { ended, stop: () => stop.abort() };
}

export function latencyFigures(ms: readonly number[]): Pick<Figures, 'putMaxMs' | 'putP99Ms'> {
  const sorted = ms.toSorted((a, b) => a - b);
  const at = (part: number): number =>
    Number((sorted[Math.ceil(sorted.length * part) - 1] ?? 0).toFixed(1));
  return { putMaxMs: at(1), putP99Ms: at(0.99) };
}

/** The maximum over all members, from their recorded turns. */
async function turnsOf(
  members: readonly Member[],
  directory: string,
  [from, to]: readonly [number, number],
): Promise<Turns> {
  const longest = await Promise.all(
    members.map(({ pid, name }) =>
      until(`${name} reports its turns`, () => longestTurn(directory, pid, from, to)),
    ),
  );
  return {
    turnMs: Math.max(...longest.map(({ turnMs }) => turnMs)),
    ranMs: Math.max(...longest.map(({ ranMs }) => ranMs)),
    gcMs: Math.max(...longest.map(({ gcMs }) => gcMs)),
  };
}

function residentPeakMiB(pid: number): number {
  const status = readFileSync(`/proc/${pid}/status`, 'latin1');
  return Math.round(Number(/VmHWM:\s+(\d+)/.exec(status)?.[1] ?? 0) / 1024);
}
