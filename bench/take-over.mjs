// Three members of another etcd become members of this one by an exchange of programs on their
// folders, one by one, and go back the same way, while clients write: how long each is away.
//   node bench/take-over.mjs [--other "/opt/etcd-3.7.1/etcd"] [--keys 100000]
// A member is away from the end of its process until it acknowledges a write, which takes a
// quorum; on the way back that includes `etcdutl migrate`. How long the process takes to end when
// it is told to is given beside it: etcd waits up to a second for its connections. To compare with,
// each is restarted before, and in the end, without an exchange.
// Invariant: after each exchange all members have the same HashKV, and in the end no acknowledged
// put is missing anywhere.

import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs, promisify } from 'node:util';
import { Cluster, until } from './cluster.mjs';
import { hashKv, status } from './control.mjs';
import { generate } from './generate.mjs';
import { monotonicMs, Paced } from './paced.mjs';
import { spread } from './report.mjs';
import { assertRealDisk } from './server.mjs';
import { machine, machineText, PROGRAMS, say, side, writeResults } from './sides.mjs';
import { FILL } from './workloads.mjs';

const run = promisify(execFile);
const FILL_SECONDS_MAX = 300;
const BACK_MS_MAX = 120_000;
const AGREE_MS_MAX = 30_000;
/** Between two exchanges, so that each begins with a cluster at rest but for its clients. */
const CALM_MS = 2000;

const { values } = parseArgs({
  options: {
    ours: { type: 'string', default: PROGRAMS.ours },
    other: { type: 'string', default: PROGRAMS.other },
    keys: { type: 'string', default: '100000' },
    /** Of each member's client. */
    interval: { type: 'string', default: '10' },
    dir: { type: 'string', default: tmpdir() },
    out: { type: 'string' },
    label: { type: 'string' },
  },
});

/** @typedef {import('./server.mjs').Server} Server */
/** @typedef {import('./sides.mjs').Side} Side */

/**
 * @param {Cluster} cluster
 * @param {Server} member
 * @param {Side} was whose program it runs
 * @param {Side} to whose it runs then; the same: it is restarted
 */
async function exchange(cluster, member, was, to) {
  const { leader } = await cluster.roles();
  const from = monotonicMs();
  await member.stop();
  const ended = monotonicMs();
  if (was.label === 'ours' && to !== was) await migrate(member);
  const migrated = monotonicMs();
  member.command = to.command;
  await member.start();
  await member.firstWrite(BACK_MS_MAX);
  const back = monotonicMs();
  const queuedMs = to.label === 'ours' ? queued(member.pid) : null;
  await agree(cluster);
  await sleep(CALM_MS);
  const result = {
    ...{ member: member.name, from: was.label, to: to.label, led: member === leader },
    stopMs: Math.round(ended - from),
    awayMs: Math.round(back - ended),
    migrateMs: Math.round(migrated - ended),
    queuedMs,
  };
  say(JSON.stringify(result));
  return result;
}

/**
 * How long a process, which has one thread that counts, was ready to run while the processors were
 * busy with others: on a quiet machine it would have been away for less by about that.
 * @param {number} pid
 */
function queued(pid) {
  const [, waited] = readFileSync(`/proc/${pid}/task/${pid}/schedstat`, 'latin1').split(' ');
  return Math.round(Number(waited) / 1e6);
}

/** @param {Server} member */
async function migrate(member) {
  const [program = '', ...args] = side('ours', values.ours).command;
  const tool = join(dirname(args.at(-1) ?? ''), 'etcdutl.js');
  await run(program, [...args.slice(0, -1), tool, 'migrate', '--to-etcd', member.dataPath]);
}

/**
 * All hold the same at a revision, while clients go on writing.
 * @param {Cluster} cluster
 */
async function agree({ label, members }) {
  const { revision } = await status(members[0].port);
  await until(`${label}: all have revision ${revision}`, AGREE_MS_MAX, async () => {
    const found = await Promise.all(members.map(({ port }) => status(port)));
    return found.every((each) => each.revision >= revision) ? true : null;
  });
  const hashes = await Promise.all(members.map(({ port }) => hashKv(port, revision)));
  if (new Set(hashes).size !== 1) throw new Error(`${label}: unequal, ${hashes.join(', ')}`);
}

/**
 * @param {Side} ours
 * @param {Side} other
 * @param {string} parent
 */
async function measure(ours, other, parent) {
  const cluster = new Cluster({ label: 'takeover', command: other.command, parent });
  const { members } = cluster;
  /** @type {Paced | null} */
  let clients = null;
  try {
    const { leader, followers } = await cluster.start();
    await generate({
      workload: FILL.name,
      ...{ server: leader, others: followers },
      ...{ seconds: FILL_SECONDS_MAX, warmupSeconds: 0, count: Number(values.keys) },
    });
    await cluster.settled();
    clients = new Paced({ members, intervalMs: Number(values.interval) });
    // etcd: once the last older member has left, the cluster is no longer one for older ones.
    const returning = minorOf(other) === minorOf(ours) ? members : members.slice(1);
    const exchanges = [];
    const turns = [
      ...members.map((member) => ({ member, was: other, to: other })),
      ...returning.map((member) => ({ member, was: other, to: ours })),
      ...returning.map((member) => ({ member, was: ours, to: other })),
      ...members.map((member) => ({ member, was: other, to: ours })),
      ...members.map((member) => ({ member, was: ours, to: ours })),
    ];
    for (const { member, was, to } of turns) {
      exchanges.push(await exchange(cluster, member, was, to));
    }
    const record = await clients.stop();
    await cluster.assertEqual();
    if (record.fault !== null) throw new Error(record.fault);
    return { exchanges, acknowledged: record.acknowledged, refusals: record.refusals };
  } catch (error) {
    throw new Error(`${error}\n${cluster.logTails()}`, { cause: error });
  } finally {
    clients?.kill();
    await cluster.remove();
  }
}

/** @param {Side} side */
function minorOf({ version }) {
  return version.replace(/\.\d+$/, '');
}

assertRealDisk(values.dir);
const parent = mkdtempSync(join(values.dir, 'etcd-take-over-bench-'));
try {
  const about = machine(parent);
  const ours = side('ours', values.ours);
  const other = side('other', values.other);
  say(`${machineText(about)}; etcd ${other.version}`);
  const result = await measure(ours, other, parent);
  const awayMs = Object.fromEntries(
    [ours, other].flatMap(({ label: from }) =>
      [ours, other].map(({ label: to }) => {
        const same = result.exchanges.filter((each) => each.from === from && each.to === to);
        return [`${from} to ${to}`, spread(same.map((each) => each.awayMs))];
      }),
    ),
  );
  say(JSON.stringify(awayMs));
  const path = writeResults(
    { out: values.out, label: values.label, suffix: `-take-over-${minorOf(other)}` },
    {
      ...{ machine: about, keys: Number(values.keys) },
      valueBytes: FILL.valueBytes,
      versions: { ours: ours.version, other: other.version },
      ...{ awayMs, ...result },
    },
  );
  say(`written: ${path}`);
} finally {
  rmSync(parent, { recursive: true, force: true });
}
