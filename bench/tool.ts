/** Runs a load of etcd's `benchmark` tool cold and warm, and checks the state that it leaves. */

import { keyOf, pairOf } from '../src/client/kv/pairs.ts';
import { unaryMethods } from '../src/client/rpc.ts';
import { type Member, SEED } from './cluster.ts';
import { run } from './processes.ts';
import {
  check,
  type Figures,
  type Group,
  grouped,
  type LoadGoals,
  type Row,
  type Site,
  scaled,
} from './row.ts';

/** The key that the tool writes first. */
const FIRST_KEY = '\0'.repeat(8);

/** One of the reports that the tool prints. */
export interface Summary {
  readonly seconds: number;
  readonly rate: number;
  readonly p99: number;
}

/** What the tool is asked to do for a size, and what must be true afterwards. */
export interface Plan {
  readonly args: string;
  /** The revisions that one run adds. */
  readonly revisions: number | ((output: string) => number);
  /** The keys that exist afterwards, beside the seed. Unknown if they are random. */
  readonly keys?: number;
  readonly valueBytes?: number;
  /** The leases that one run grants. */
  readonly leases?: number;
  /** By default, the rate and p99 of the first summary. */
  readonly read?: (first: Summary, last: Summary) => { rate: number; p99?: number };
}

export interface Load {
  readonly name: string;
  readonly group: Group;
  readonly members: 1 | 3;
  /** Follows the size in the title. */
  readonly what: string;
  /** The number of requests, watches or events, by which CPU time is divided. */
  readonly size: number;
  /** The size is a multiple of this. */
  readonly step?: number;
  readonly clients: readonly [clients: number, connections: number];
  /** By default, the tool connects to the leader only. */
  readonly toAll?: true;
  readonly goals?: LoadGoals;
  readonly plan: (size: number, clients: number) => Plan;
}

export function summariesOf(output: string): [first: Summary, last: Summary] {
  if (output.includes('Error distribution')) {
    throw new Error(`the tool reports errors:\n${output.slice(output.indexOf('Error dist'))}`);
  }
  const summaries = output.split('\nSummary:').slice(1).map(summaryOf);
  const [first, last] = [summaries[0], summaries.at(-1)];
  if (first === undefined || last === undefined) throw new Error(`no summary in:\n${output}`);
  return [first, last];
}

function summaryOf(text: string): Summary {
  const read = (label: string): number => Number(new RegExp(`${label}\\s+(\\S+)`).exec(text)?.[1]);
  // The tool prints no p99 of fewer than 100 requests. It is then the slowest.
  const p99 = 1000 * (read(' 99% in') || read('Slowest:'));
  return { seconds: read('Total:'), rate: read('Requests/sec:'), p99 };
}

async function valueBytes({ connection }: Member, key: string): Promise<number | undefined> {
  const [pair] = (await connection.call(unaryMethods.range, { key: keyOf(key) })).kvs;
  return pair && pairOf(pair).bytes.length;
}

async function leaseCount({ connection }: Member): Promise<number> {
  return (await connection.call(unaryMethods.leaseLeases, {})).leases.length;
}

async function runOnce(load: Load, site: Site, leader: Member, phase: string): Promise<Figures> {
  const { cluster } = site;
  const size = sizeOf(load, site.scale);
  const [clients, connections] = load.clients;
  const plan = load.plan(size, clients);
  const targets = load.toAll ? cluster.members : [leader];
  const command = [
    ...[site.tool, ...plan.args.split(' '), '--precise'],
    ...[`--clients=${clients}`, `--conns=${connections}`],
    `--endpoints=${targets.map(({ url }) => new URL(url).host).join(',')}`,
  ];
  const before = { ...(await leader.state()), leases: await leaseCount(leader) };
  let output = '';
  const { cpuMs } = await cluster.timed(phase, async () => {
    ({ output } = await run(command));
  });
  const memory = cluster.memory();
  const [first, last] = summariesOf(output);

  const revisions = typeof plan.revisions === 'number' ? plan.revisions : plan.revisions(output);
  for (const member of cluster.members) {
    const { revision, keys } = await member.state();
    check('new revisions', revision - before.revision, revisions);
    if (plan.keys !== undefined) check('keys', keys - 1, plan.keys);
    check('bytes of the seed', await valueBytes(member, SEED.key), SEED.value.length);
    if (plan.valueBytes === undefined) continue;
    check('bytes of the first value', await valueBytes(member, FIRST_KEY), plan.valueBytes);
  }
  check('new leases', (await leaseCount(leader)) - before.leases, plan.leases ?? 0);
  check('the leader is the same', await leader.isLeader(), true);

  const speed = plan.read?.(first, last) ?? { rate: first.rate, p99: first.p99 };
  const figures = Object.entries({ ...speed, cpu: (1000 * cpuMs) / size, ...memory });
  return Object.fromEntries(figures.map(([name, value]) => [`${phase}.${name}`, value]));
}

function sizeOf({ size, step = 1 }: Load, scale: number): number {
  return step * scaled(size / step, scale);
}

export function rowOf(load: Load): Row {
  return {
    name: load.name,
    group: load.group,
    goals: load.goals ?? {},
    title: (scale) => `${grouped(sizeOf(load, scale))} ${load.what}`,
    async measure(site) {
      const leader = await site.cluster.start(load.members);
      const cold = await runOnce(load, site, leader, 'cold');
      return site.coldOnly ? cold : { ...cold, ...(await runOnce(load, site, leader, 'warm')) };
    },
  };
}
