/**
 * The fuzzer's command line. Starts members, fuzzes them from a separate process, probes them
 * meanwhile with a well-behaved client, and reports the findings.
 */

import { spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { postText } from '../../support/post.ts';
import { monotonicMs, type Turns } from '../../support/turns.ts';
import { poll } from '../../support/until.ts';
import { startCollector } from './collector.ts';
import { type Member, type Site, startSite, type Usage } from './member.ts';
import { type ProbeFigures, Probes } from './probes.ts';
import { type Counts, type StormOptions, storm, TARGETS, targetOf } from './storm.ts';
import { pause } from './wire.ts';

/** etcd's election timeout, which is the longest that a client may wait under most targets. */
const ELECTION_MS = 1000;
/** No turn of the event loop may be longer, whatever was asked. */
const TURN_MS_MAX = 300;
const SETTLE_MS_MAX = 30_000;
const START_MS_MAX = 60_000;
const DESCRIPTORS_MORE_MAX = 20;
/** What it still holds when its garbage is collected, beyond what was there before. */
const HELD_MORE_MIB_MAX = 100;
/** What it has of the system: V8 and the allocator keep what they may need again. */
const RESIDENT_MORE_MIB_MAX = 800;
const COMPACTION_MS = 10_000;

/**
 * Optional features. With `auth`, the fuzzer is anonymous or has few permissions. `watched` enables
 * the debug log, the audit log and tracing, and logs every request as slow.
 */
const SETTINGS = ['tls', 'auth', 'watched'] as const;
type Setting = (typeof SETTINGS)[number];

export interface Start {
  readonly root: string;
  readonly self: string;
  readonly args: readonly string[];
}

interface Run {
  readonly target: string;
  readonly seed: number;
  /** The `SETTINGS` that were enabled. */
  readonly settings: readonly Setting[];
  readonly seconds: number;
  readonly inputs: Counts;
  readonly before: Usage | null;
  readonly worst: Usage | null;
  readonly after: Usage | null;
  /** Before and after, without garbage. */
  readonly heldMiB: readonly [number | null, number | null];
  readonly probes: ProbeFigures;
  readonly turns: Turns | null;
  readonly recoveredMs: number;
  readonly findings: readonly string[];
}

export async function main({ root, self, args }: Start): Promise<number> {
  const { values } = parseArgs({
    args: [...args],
    options: {
      storm: { type: 'string' },
      seeds: { type: 'string', default: '1-3' },
      seconds: { type: 'string', default: '20' },
      targets: { type: 'string', default: Object.keys(TARGETS).join() },
      with: { type: 'string' },
      flags: { type: 'string', default: '' },
      out: { type: 'string' },
    },
  });
  if (values.storm !== undefined) {
    const counts = await storm(optionsOf(values.storm));
    process.stdout.write(JSON.stringify(counts));
    process.exit(0);
  }
  const [first = 1, last = first] = values.seeds.split('-').map(Number);
  const runs: Run[] = [];
  for (let seed = first; seed <= last; seed++) {
    for (const target of values.targets.split(',')) {
      const settings = settingsOf(target, seed, values.with);
      const flags = values.flags === '' ? [] : values.flags.split(' ');
      const run = await play({
        root,
        self,
        target,
        seed,
        settings,
        flags,
        seconds: Number(values.seconds),
      });
      runs.push(run);
      print(JSON.stringify(run));
      if (values.out !== undefined) writeFileSync(values.out, report(runs));
    }
  }
  const failed = runs.filter(({ findings }) => findings.length > 0);
  print(`${runs.length} runs, ${failed.length} with findings`);
  return failed.length === 0 ? 0 : 1;
}

/** Named ones, or by the seed any of them; what the target cannot have is left out. */
function settingsOf(target: string, seed: number, named: string | undefined): readonly Setting[] {
  const known = targetOf(target);
  const wanted = named?.split(',');
  return SETTINGS.filter((setting, i) => {
    if (setting === 'tls' && known.tls !== 'either') return known.tls === 'always';
    if (setting === 'auth' && known.hasPeers) return false;
    return wanted?.includes(setting) ?? (seed >> i) % 2 === 1;
  });
}

interface Play {
  readonly root: string;
  readonly self: string;
  readonly target: string;
  readonly seed: number;
  readonly settings: readonly Setting[];
  readonly seconds: number;
  readonly flags: readonly string[];
}

async function play(options: Play): Promise<Run> {
  const { root, target, settings, flags } = options;
  const { hasPeers } = targetOf(target);
  const collector = settings.includes('watched') ? await startCollector() : null;
  const { address = null } = collector ?? {};
  const isTls = settings.includes('tls');
  const site = await startSite({ root, isTls, hasPeers, flags, collector: address });
  try {
    return await attack(site, options);
  } finally {
    await site.close();
    collector?.close();
  }
}

async function attack(site: Site, options: Play): Promise<Run> {
  const { target, seed, settings, seconds } = options;
  const { hasPeers, waitMsMax = ELECTION_MS } = targetOf(target);
  const member = site.members[0] as Member;
  const probes = new Probes(member, settings.includes('tls'));
  await holdsWithin(() => probes.works(), START_MS_MAX);
  const heldBefore = await member.heldMiB();
  // So that the turn in which garbage was collected is over.
  await probes.works();
  const ids = await idsOf(member, settings.includes('tls'));
  const token = settings.includes('auth') ? await probes.secure() : null;
  const before = member.usage();
  probes.start();
  const watch = watchUsage(member, probes);
  const from = monotonicMs();
  const told = await stormFrom(site, options, { ids, token });
  const worst = watch.stop();
  const started = performance.now();
  const recovered = await holdsWithin(() => probes.works(), SETTLE_MS_MAX);
  const recoveredMs = Math.round(performance.now() - started);
  await probes.stop();
  const few = (before?.descriptors ?? 0) + DESCRIPTORS_MORE_MAX;
  const roomy = (before?.residentMiB ?? 0) + RESIDENT_MORE_MIB_MAX;
  const isBack = (usage: Usage | null): boolean =>
    usage !== null && usage.descriptors <= few && usage.residentMiB <= roomy;
  await holdsWithin(async () => isBack(member.usage()), SETTLE_MS_MAX);
  const after = member.usage();
  const to = monotonicMs();
  await holdsWithin(
    async () => member.end !== null || member.turns(from, to) !== null,
    SETTLE_MS_MAX,
  );
  const turns = member.turns(from, to);
  let heldAfter: number | null = null;
  await holdsWithin(async () => {
    heldAfter = await member.heldMiB();
    return (heldAfter ?? 0) <= (heldBefore ?? 0) + HELD_MORE_MIB_MAX;
  }, SETTLE_MS_MAX);
  const findings: string[] = [];
  for (const one of site.members) {
    if (one.end !== null) findings.push(`ended with ${one.end}: ${one.log.slice(-3000)}`);
    findings.push(...one.stacks().map((text) => `in the log: ${text}`));
  }
  if (recovered) findings.push(...(await probes.unexpected()));
  if (turns === null || turns.ranMs > TURN_MS_MAX) {
    findings.push(`a turn took ${turns?.ranMs} ms`);
  }
  if (!recovered) findings.push('no service after the storm');
  if (!isBack(after)) findings.push(`not back: ${JSON.stringify({ before, after })}`);
  if ((heldAfter ?? 0) > (heldBefore ?? 0) + HELD_MORE_MIB_MAX) {
    findings.push(`holds ${heldAfter} MiB, and ${heldBefore} before`);
  }
  const { figures } = probes;
  for (const [name, ms] of Object.entries(figures.slowest)) {
    if (hasPeers && name !== 'turn') continue;
    if (ms > waitMsMax) findings.push(`${name} took ${ms} ms`);
  }
  // Fuzzing the peer port causes elections, so client errors are expected then.
  if (!hasPeers && figures.failures > 0) findings.push(`refused: ${figures.texts.join('; ')}`);
  const { inputs, trouble } = told;
  if (trouble !== '') findings.push(`the attacker: ${trouble}`);
  return {
    target,
    seed,
    settings,
    seconds,
    inputs,
    before,
    worst,
    after,
    heldMiB: [heldBefore, heldAfter],
    probes: figures,
    turns,
    recoveredMs,
    findings,
  };
}

function watchUsage(member: Member, probes: Probes): { stop(): Usage | null } {
  let worst = member.usage();
  const look = setInterval(() => {
    const now = member.usage();
    if (now === null || worst === null) return;
    worst = {
      residentMiB: Math.max(now.residentMiB, worst.residentMiB),
      descriptors: Math.max(now.descriptors, worst.descriptors),
      waitedMs: now.waitedMs,
    };
  }, 200);
  const compact = setInterval(() => void probes.compact(), COMPACTION_MS);
  return {
    stop() {
      clearInterval(look);
      clearInterval(compact);
      return worst;
    },
  };
}

async function stormFrom(
  site: Site,
  { root, self, target, seed, settings, seconds }: Play,
  { ids, token }: { readonly ids: Ids; readonly token: string | null },
): Promise<{ inputs: Counts; trouble: string }> {
  const member = site.members[0] as Member;
  const isTls = settings.includes('tls');
  const options: StormOptions = {
    root,
    target,
    seed,
    seconds,
    client: { port: member.clientPort, isTls },
    peer: { door: { port: member.peerPort, isTls }, ...ids, ownPort: site.ownPort },
    token,
  };
  const text = JSON.stringify(options, (_key, value) =>
    typeof value === 'bigint' ? `${value}n` : value,
  );
  const child = spawn(process.execPath, ['--no-warnings', self, '--storm', text], {
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  let output = '';
  let trouble = '';
  child.stdout.on('data', (chunk) => {
    output += chunk;
  });
  child.stderr.on('data', (chunk) => {
    trouble += chunk;
  });
  await new Promise((resolve) => child.once('close', resolve));
  return {
    inputs: output === '' ? {} : (JSON.parse(output) as Counts),
    trouble: trouble.slice(-2000),
  };
}

function optionsOf(text: string): StormOptions {
  return JSON.parse(text, (_key, value) =>
    typeof value === 'string' && /^\d+n$/.test(value) ? BigInt(value.slice(0, -1)) : value,
  ) as StormOptions;
}

interface Ids {
  readonly memberId: bigint;
  readonly clusterId: bigint;
  readonly ownId: bigint;
}

/** As the members themselves tell; alone there is nobody whose place could be taken. */
async function idsOf(member: Member, isTls: boolean): Promise<Ids> {
  if (isTls) return { memberId: 1n, clusterId: 1n, ownId: 2n };
  const text = await postText(`http://127.0.0.1:${member.clientPort}`, 'cluster/member/list');
  const { members } = JSON.parse(text) as { members: { ID: string; clientURLs?: string[] }[] };
  const [, clusterId = '1'] = /"cluster_id":"(\d+)"/.exec(text) ?? [];
  const [, memberId = '1'] = /"member_id":"(\d+)"/.exec(text) ?? [];
  const absent = members.find(
    ({ clientURLs }) => clientURLs === undefined || clientURLs.length === 0,
  );
  return {
    memberId: BigInt(memberId),
    clusterId: BigInt(clusterId),
    ownId: BigInt(absent?.ID ?? '2'),
  };
}

/** A timeout does not throw, because the run goes on and reports what it finds afterwards. */
async function holdsWithin(holds: () => Promise<boolean>, msMax: number): Promise<boolean> {
  return (await poll(holds, msMax, () => pause(100))) !== null;
}

function report(runs: readonly Run[]): string {
  const inputs: Counts = {};
  let seconds = 0;
  for (const run of runs) {
    seconds += run.seconds;
    for (const [name, count] of Object.entries(run.inputs))
      inputs[name] = (inputs[name] ?? 0) + count;
  }
  const failed = runs.filter(({ findings }) => findings.length > 0).length;
  const summary = {
    runs: runs.length,
    minutes: seconds / 60,
    failed,
    inputs,
    node: process.version,
  };
  return `${JSON.stringify({ summary, runs }, null, 1)}\n`;
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}
