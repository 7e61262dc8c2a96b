// Runs members under large loads, and measures the effect on another client. For example:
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
// `measure` asserts that every member lives and that no turn of its event loop ran for longer than
// TURN_MS_MAX on a processor, and returns the figures for further assertions. Keys under `paced/`
// belong to the bystander, a process that puts every few milliseconds while `measure` runs.
//
//   npm run scale                                   this build only, in a few minutes
//   SCALE=full npm run scale                        longer, and the same on etcd, for the table
//   npx vitest run --project scale test/scale/keys.test.ts      after a build
//
// RESULTS names a file for the table.

import { spawn } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { describe, expect, it, type TestContext } from 'vitest';
import { Api } from '../../cluster/support/api.ts';
import { type Cluster, withCluster } from '../../cluster/support/cluster.ts';
import type { Member } from '../../cluster/support/member.ts';
import type { Program } from '../../cluster/support/programs.ts';
import { findBinaries, nodeCommand } from '../../compat/binaries.ts';
import { longestTurn, monotonicMs, type Turns } from '../../support/turns.ts';
import { until } from '../../support/until.ts';

/** Longer, and with etcd beside this build. */
export const isFull = process.env['SCALE'] === 'full';
/**
 * The most CPU time that one turn may use. On an idle machine every turn takes less than half of
 * this, but beside other work the same turn has taken 110 ms.
 */
export const TURN_MS_MAX = 200;

const CASE_MS_MAX = 240_000;
/** What etcd has not done by then the table says, and the next case begins. */
const ETCD_MS_MAX = 60_000;
const CALL_MS_MAX = 120_000;
const PUT_EVERY_MS = 5;
const CLIENT_PORT = 2379;
const TURNS = new URL('../../support/turns.mjs', import.meta.url);
const FILL = fileURLToPath(new URL('fill.mjs', import.meta.url));
const PACED = fileURLToPath(new URL('bystander.mjs', import.meta.url));

export interface ScaleOptions {
  /** Defaults to 1. */
  readonly members?: 1 | 3;
  readonly flags?: readonly string[];
  /** The heap limit of this build's members. Defaults to Node's. */
  readonly heapMiB?: number;
}

interface About {
  readonly side: Row['side'];
  readonly program: Program;
  /** Where members of this build write down their turns. */
  readonly turns?: string;
  readonly rows: Row[];
}

export interface Site extends About {
  readonly cluster: Cluster;
  /** The one that is asked: the leader at the start. */
  readonly member: Member;
  /** Its API, with patience for answers of this size. */
  readonly api: Api;
}

/** What one operation took, and what it did to others. Milliseconds and MiB. */
export interface Figures {
  readonly ms: number;
  /** The maximum over all members, or `null` for Go's etcd. */
  readonly turnMs: Turns['turnMs'] | null;
  readonly ranMs: Turns['ranMs'] | null;
  readonly gcMs: Turns['gcMs'] | null;
  /** Puts of the bystander: the longest, and the 99th percentile. */
  readonly putMaxMs: number;
  readonly putP99Ms: number;
  /** The most that any member had resident meanwhile. */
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

/** A case for vitest: on this build and, when `SCALE=full`, on etcd, where nothing must hold. */
export function atScale(
  name: string,
  options: ScaleOptions,
  story: (site: Site) => Promise<void>,
): void {
  const run = async (task: TestContext['task'], about: Omit<About, 'rows'>): Promise<void> => {
    const rows: Row[] = [];
    task.meta.rows = rows;
    try {
      await withSite(options, { ...about, rows }, story);
    } catch (error) {
      const [failed = ''] = String(error instanceof Error ? error.message : error).split('\n');
      rows.push({ what: 'all', side: about.side, figures: { failed: failed.slice(0, 300) } });
      if (about.side === 'ours') throw error;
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
  const heap = heapMiB === undefined ? [] : [`--max-old-space-size=${heapMiB}`];
  const command = [node, ...heap, ...rest.slice(0, -1), '--import', TURNS.href, script];
  return { label: 'ours', command: ['env', `TURNS=${turns}`, ...command], version: '' };
}

async function withSite(
  { members = 1, flags = [] }: ScaleOptions,
  about: About,
  story: (site: Site) => Promise<void>,
): Promise<void> {
  await withCluster({ ctl: '', flags }, async (cluster) => {
    await cluster.found(Array.from({ length: members }, () => about.program));
    const member = await cluster.leader();
    const api = new Api(member.endpoint, CALL_MS_MAX);
    try {
      await story({ cluster, member, api, ...about });
    } finally {
      api.close();
    }
  });
}

export interface Filling {
  readonly keys: number;
  /** Each key is this prefix and nine digits. Defaults to `fill/`. */
  readonly prefix?: string;
  readonly valueBytes?: number;
  /** How many puts there are, when keys are put several times. */
  readonly puts?: number;
  /** The number of puts per transaction, and so per revision. Defaults to 1. */
  readonly together?: number;
  /** The lease to attach the keys to. */
  readonly lease?: number;
}

/** Puts many keys, from a process of its own. */
export async function fill(site: Site, filling: Filling): Promise<void> {
  const { keys, prefix = 'fill/', valueBytes = 16, puts = keys, together = 1, lease = 0 } = filling;
  await runClient(FILL, [
    `--host=${site.member.host.address}`,
    `--keys=${keys}`,
    `--puts=${puts}`,
    `--prefix=${prefix}`,
    `--value-bytes=${valueBytes}`,
    `--together=${together}`,
    `--lease=${lease}`,
  ]).ended;
}

/** Runs `work` while a bystander writes. Checks and returns its effect on members and bystander. */
export async function measure(
  site: Site,
  what: string,
  work: () => Promise<void>,
): Promise<Figures> {
  const { members } = site.cluster;
  const bystander = await startBystander(site);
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
  const puts = putsOf(await bystander.ended, from, to);
  const { turns } = site;
  const told = turns === undefined ? null : await turnsOf(members, turns, [from, to]);
  const figures: Figures = {
    ms: Math.round(to - from),
    ...(told ?? { turnMs: null, ranMs: null, gcMs: null }),
    ...puts,
    residentMiB,
  };
  site.rows.push({ what, side: site.side, figures });
  if (!isDone) throw new Error(`${what}: not done after ${ETCD_MS_MAX / 1000} s`);
  for (const member of members) expect(member.running, member.tail()).toBe(true);
  expect.soft(told?.ranMs ?? 0, `longest turn: ${what}`).toBeLessThanOrEqual(TURN_MS_MAX);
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

/** Starts a client that keeps writing until it is stopped. */
async function startBystander(site: Site): Promise<Client> {
  const first = { key: Buffer.from(`paced/${CLIENT_PORT}/000000000`) };
  const modRevision = async (): Promise<number> => {
    const { kvs = [] } = await site.api.must('KV/Range', first);
    return Number((kvs as { mod_revision: string }[])[0]?.mod_revision ?? 0);
  };
  const before = await modRevision();
  const bystander = runClient(PACED, [
    `--host=${site.member.host.address}`,
    `--ports=${CLIENT_PORT}`,
    `--interval=${PUT_EVERY_MS}`,
  ]);
  await until('the bystander puts', async () => ((await modRevision()) > before ? true : null));
  return bystander;
}

/** What became of the bystander's puts that were under way in a time; none may be lost. */
function putsOf(told: string, from: number, to: number): Pick<Figures, 'putMaxMs' | 'putP99Ms'> {
  const { samples, refusals, missing } = JSON.parse(told) as {
    samples: [port: number, sentAt: number, ms: number][];
    refusals: Record<string, number>;
    missing: number[];
  };
  expect({ refusals, missing }).toEqual({ refusals: {}, missing: [0] });
  const during = samples
    .filter(([, sentAt, ms]) => sentAt <= to && sentAt + ms >= from)
    .map(([, , ms]) => ms)
    .sort((a, b) => a - b);
  const at = (part: number): number =>
    Number((during[Math.ceil(during.length * part) - 1] ?? 0).toFixed(1));
  return { putMaxMs: at(1), putP99Ms: at(0.99) };
}

/** The longest turns that this build's members have recorded. */
async function turnsOf(
  members: readonly Member[],
  folder: string,
  [from, to]: readonly [number, number],
): Promise<Turns> {
  const told = await Promise.all(
    members.map(({ pid, name }) =>
      until(`${name} tells its turns`, () => longestTurn(folder, pid, from, to)),
    ),
  );
  return {
    turnMs: Math.max(...told.map(({ turnMs }) => turnMs)),
    ranMs: Math.max(...told.map(({ ranMs }) => ranMs)),
    gcMs: Math.max(...told.map(({ gcMs }) => gcMs)),
  };
}

function residentPeakMiB(pid: number): number {
  const status = readFileSync(`/proc/${pid}/status`, 'latin1');
  return Math.round(Number(/VmHWM:\s+(\d+)/.exec(status)?.[1] ?? 0) / 1024);
}

export interface Client {
  /** What it has printed; rejects when it fails. */
  readonly ended: Promise<string>;
  /** Ends its input, by which it knows. */
  stop(): void;
}

/** A client as a process of its own, which neither waits for this one nor outlives it. */
export function runClient(script: string, args: readonly string[]): Client {
  const child = spawn(process.execPath, [script, ...args], { stdio: ['pipe', 'pipe', 'inherit'] });
  let output = '';
  child.stdout.setEncoding('utf8').on('data', (text) => {
    output += text;
  });
  const ended = new Promise<string>((done, fail) => {
    child.once('error', fail);
    child.once('close', (code) => {
      if (code === 0) done(output);
      else fail(new Error(`${script} ended with ${code}`));
    });
  });
  // Avoid an unhandled rejection. A caller that awaits `ended` still gets the error.
  ended.catch(() => undefined);
  return { ended, stop: () => child.stdin.end() };
}
