/** Queries and commands for the lab's Patroni nodes, through patronictl and the REST API. */

import { execFile } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';
import { LOOP_WAIT, MEMBERS, TTL } from './files.ts';
import {
  configOf,
  type Lab,
  labError,
  type Print,
  seconds,
  startProgram,
  stopProgram,
} from './lab.ts';

const POLL_MS = 500;
/** Cloning an empty database takes seconds, and a failover as long as `ttl`. */
const WAIT_MS_MAX = 180_000;
const RESPONSE_MS_MAX = 30_000;

/** A row of patronictl's table. */
interface Node {
  readonly Member: string;
  readonly Role: string;
}

/** The response to GET /primary. */
interface Status {
  readonly replication?: readonly { readonly application_name: string; readonly state: string }[];
}

export const isLeader = ({ Role }: Node): boolean => Role === 'Leader';

async function patronictl(lab: Lab, ...args: string[]): Promise<string> {
  const {
    folder,
    nodes: [first],
    processes,
  } = lab;
  if (MEMBERS.filter((name) => processes.has(name)).length < 2) {
    throw labError('etcd has no quorum: "heal" restarts its members');
  }
  const config = ['-c', join(folder, `${first}.yml`)];
  const options = { timeout: RESPONSE_MS_MAX, signal: lab.end.signal };
  return promisify(execFile)('patronictl', [...config, ...args], options).then(
    ({ stdout }) => stdout,
    ({ stderr, message }: Error & { stderr?: string }) => {
      throw labError(stderr?.trim().split('\n').at(-1) || message);
    },
  );
}

/** Null unless the node responds with status 200. */
async function get<Body>(node: string, path: string): Promise<Body | null> {
  const url = `http://${configOf(node).restapi.connect_address}${path}`;
  return fetch(url, { signal: AbortSignal.timeout(RESPONSE_MS_MAX) })
    .then(async (response) => {
      const body = await response.json();
      return response.ok ? (body as Body) : null;
    })
    .catch(() => null);
}

/** The leader and the replicas that stream from it: others could not take over without loss. */
async function nodesOf(lab: Lab): Promise<readonly Node[]> {
  const rows: readonly Node[] = JSON.parse(await patronictl(lab, 'list', '-f', 'json'));
  // A killed leader stays listed until its key expires.
  const leader = rows.find(isLeader);
  if (leader === undefined) return [];
  const status = await get<Status>(leader.Member, '/primary');
  if (status === null) return [];
  const { replication = [] } = status;
  const copying = replication.filter(({ state }) => state === 'streaming');
  const names = copying.map(({ application_name: name }) => name);
  return rows.filter((node) => node === leader || names.includes(node.Member));
}

export async function list(lab: Lab, print: Print): Promise<void> {
  const down = [...MEMBERS, ...lab.nodes].filter((name) => !lab.processes.has(name));
  if (down.length > 0) print(`Down: ${down.join(', ')}\n`);
  print(await patronictl(lab, 'list'));
}

export async function until(
  lab: Lab,
  otherwise: string,
  isReached: (nodes: readonly Node[]) => boolean | Promise<boolean>,
): Promise<readonly Node[]> {
  const deadline = performance.now() + WAIT_MS_MAX;
  for (;;) {
    // This fails while etcd has no quorum, and before the first node has registered.
    const nodes = await nodesOf(lab).catch(() => []);
    lab.end.signal.throwIfAborted();
    if (await isReached(nodes)) return nodes;
    if (performance.now() > deadline) throw labError(`timed out: ${otherwise}`);
    await setTimeout(POLL_MS);
  }
}

export function untilAllFollow(lab: Lab): Promise<readonly Node[]> {
  const running = lab.nodes.filter((name) => lab.processes.has(name));
  return until(
    lab,
    'not all nodes have come up',
    (nodes) => nodes.some(isLeader) && nodes.length === running.length,
  );
}

export async function leaderOf(lab: Lab): Promise<string> {
  const leader = (await nodesOf(lab)).find(isLeader);
  if (leader === undefined) throw labError('there is no leader at the moment');
  return leader.Member;
}

export async function switchover(lab: Lab, print: Print, name?: string): Promise<void> {
  const candidate = name ?? (await nodesOf(lab)).find((node) => !isLeader(node))?.Member;
  if (candidate === undefined) throw labError('no replica can take over');
  const sinceMs = performance.now();
  await patronictl(lab, 'switchover', '--candidate', candidate, '--force');
  await until(lab, `${candidate} did not become the leader`, (nodes) =>
    nodes.some((node) => isLeader(node) && node.Member === candidate),
  );
  print(`${candidate} is the leader after ${secondsSince(sinceMs)}\n`);
  await untilAllFollow(lab);
  await list(lab, print);
}

export async function failover(lab: Lab, print: Print): Promise<void> {
  const lost = await leaderOf(lab);
  print(`Killing the leader, ${lost}. A replica takes over when the leader key expires.\n`);
  const sinceMs = performance.now();
  await stopProgram(lab, lost, 'SIGKILL');
  const nodes = await until(lab, 'no replica was promoted', (all) =>
    all.some((node) => isLeader(node) && node.Member !== lost),
  );
  print(`${nodes.find(isLeader)?.Member} is the leader after ${secondsSince(sinceMs)}\n`);
  await startProgram(lab, lost);
  await untilAllFollow(lab);
  print(`${lost} is back as a replica\n`);
  await list(lab, print);
}

const secondsSince = (ms: number): string => seconds(performance.now() - ms);

/** Returns when the mode is in effect on every running node. */
export async function setFailsafe(lab: Lab, print: Print, isOn: boolean): Promise<void> {
  await patronictl(lab, 'edit-config', '--force', '--quiet', '--set', `failsafe_mode=${isOn}`);
  const running = lab.nodes.filter((name) => lab.processes.has(name));
  const isInEffect = async (node: string): Promise<boolean> => {
    if ((savedConfigOf(node).failsafe_mode ?? false) !== isOn) return false;
    if (!isOn) return true;
    const known = (await get<object>(node, '/failsafe')) ?? {};
    return running.every((name) => name in known);
  };
  await until(lab, 'failsafe_mode did not take effect (it needs Patroni 3)', async () =>
    (await Promise.all(running.map(isInEffect))).every(Boolean),
  );
  print(`Failsafe mode is ${isOn ? 'on' : 'off'}.\n`);
}

export function timingOf({ nodes, processes }: Lab): { ttlMs: number; loopMs: number } {
  const node = nodes.find((name) => processes.has(name)) ?? 'pg1';
  const { ttl = TTL, loop_wait: loopWait = LOOP_WAIT } = savedConfigOf(node);
  return { ttlMs: ttl * 1000, loopMs: loopWait * 1000 };
}

/** Patroni's copy of the dynamic configuration that it has applied. Reading it needs no etcd. */
function savedConfigOf(node: string): {
  ttl?: number;
  loop_wait?: number;
  failsafe_mode?: boolean;
} {
  const file = join(node, 'data', 'patroni.dynamic.json');
  return existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : {};
}
