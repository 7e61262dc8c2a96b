/** Queries and commands for the lab's Patroni nodes, through patronictl and the REST API. */

import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { Exit } from '../../cli/commands/command.ts';
import { normalizePem } from '../../config/pem.ts';
import { yaml } from '../../config/yaml.ts';
import {
  appliedConfigOf,
  configOf,
  fileOf,
  labError,
  nameOf,
  nodeNamed,
  valueAt,
} from '../config/directory.ts';
import { isOn, synchronousModeOf, tooNewIn } from '../config/features.ts';
import { YAML } from '../config/patroni-yaml.ts';
import { PROTECTED } from '../config/roles.ts';
import { keysOf } from '../config/settings-table.ts';
import { crossSiteOf, suitabilityOf } from '../config/sites.ts';
import { nested } from '../config/user-config.ts';
import { type FaultSpan, seconds } from '../observe/record.ts';
import { getJson } from './http.ts';
import {
  type Lab,
  NotReached,
  type Print,
  until,
  untilNodes,
  WAIT_MS_MAX,
  waitingFor,
} from './lab.ts';
import { followLog, lastMessageOf } from './logs.ts';
import { hasQuorum } from './members.ts';
import { run, startIfDown, stopProgram } from './programs.ts';
import { asUser } from './user.ts';

const PATRONICTL_MS_MAX = 60_000;
const RESPONSE_MS_MAX = 10_000;

export const REFUSED = 'Patroni refused the switchover';

/** Roles that an action accepts in place of a node's name. They are resolved when it runs. */
export const ROLE_NAMES = ['leader', 'replica', 'sync'];

/** A node in the response to GET /cluster. */
interface Member {
  readonly name: string;
  readonly role: string;
  readonly site?: string;
  readonly tags?: {
    readonly nofailover?: boolean;
    readonly nosync?: boolean;
    readonly replicatefrom?: string;
  };
}

const isSync = ({ role }: Member): boolean => /^(sync|quorum)_standby$/.test(role);

export async function patronictl(lab: Lab, print: Print, ...args: string[]): Promise<string> {
  if (!hasQuorum(lab)) throw labError('etcd has no quorum: "heal" restarts its members');
  const { folder: cwd, end } = lab;
  const options = { cwd, ...asUser(null), timeout: PATRONICTL_MS_MAX, signal: end.signal };
  const what = `patronictl ${args[0]}`;
  const file = lab.sandbox?.configFile ?? fileOf(lab, 'pg1');
  const command = [lab.patronictl, '-c', file, ...args] as const;
  const [program, ...all] = lab.sandbox?.commandOn(leaderOf(lab), command) ?? command;
  const work = run(program, all, options).then(
    ({ stdout }) => stdout,
    ({ stderr, message, killed }: Error & { stderr?: string; killed?: boolean }) => {
      end.signal.throwIfAborted();
      if (killed) throw labError(`${what} did not finish in ${PATRONICTL_MS_MAX / 1000} s`);
      throw labError(stderr?.trim().split('\n').at(-1) || message);
    },
  );
  return waitingFor(print, () => what, work);
}

export function get<Body>(lab: Lab, node: string, path: string): Promise<Body> {
  const { restapi, ctl } = configOf(lab, node);
  const { certfile, keyfile = certfile, keyfile_password } = ctl?.certfile ? ctl : restapi;
  const read = (file = '') => normalizePem(readFileSync(resolve(lab.folder, file)));
  const tls = restapi.certfile
    ? // The lab started this server itself. It may require a client certificate.
      { rejectUnauthorized: false, cert: read(certfile), key: read(keyfile) }
    : undefined;
  const url = `${tls ? 'https' : 'http'}://${restapi.connect_address}${path}`;
  const options = tls && { ...tls, passphrase: keyfile_password };
  return getJson(url, options, RESPONSE_MS_MAX, lab.end.signal);
}

async function membersOf(lab: Lab, leader: string): Promise<readonly Member[]> {
  const { members } = await get<{ members: Member[] }>(lab, leader, '/cluster');
  return members.map((member) => ({ ...member, name: nodeNamed(lab, member.name) }));
}

export const describeNode = (lab: Lab, node: string): string =>
  `${lab.probes.stateOf(node)}, ${lastMessageOf(lab, node)}`;

const activeNodes = (lab: Lab): string[] =>
  lab.nodes.filter((node) => lab.processes.isActive(node));

export const dynamicConfigOf = (lab: Lab) =>
  appliedConfigOf(lab, ...activeNodes(lab), ...lab.nodes);

/** Returns why `node` is not the leader, or null if it is a primary that holds the leader key. */
export async function whyNotLeader(lab: Lab, node: string): Promise<string | null> {
  if (lab.probes.roleOf(node) !== 'primary') return describeNode(lab, node);
  return get(lab, node, '/primary').then(
    () => null,
    ({ message }: Error) => `${message}, ${lastMessageOf(lab, node)}`,
  );
}

export async function list(lab: Lab, print: Print): Promise<void> {
  const down = [...lab.members, ...lab.nodes].filter((name) => !lab.processes.has(name));
  if (down.length > 0) print(`Down: ${down.join(', ')}\n`);
  print(await patronictl(lab, print, 'list'));
}

/** Returns the primary, without asking etcd. If there are several, returns the last promoted. */
export function leaderOf({ probes, timeline }: Lab): string {
  const primaries = probes.nodesThatAre('primary');
  const newest = timeline.record.roles.findLast(({ node }) => primaries.includes(node));
  const leader = newest?.node ?? primaries[0];
  if (leader === undefined) throw labError('there is no leader at the moment');
  return leader;
}

/** Resolves a role to a node's name. `replica` prefers an asynchronous standby. */
export async function resolveName(lab: Lab, name: string): Promise<string> {
  if (!ROLE_NAMES.includes(name)) return name;
  if (name === 'leader') return leaderOf(lab);
  const replicas = lab.probes.nodesThatAre('replica');
  if (replicas.length === 0) throw labError('no replica is streaming at the moment');
  const rows = await lab.probes.query<{ name: string }>(
    leaderOf(lab),
    `select application_name as name from pg_stat_replication
    where sync_state in ('sync', 'quorum')`,
  );
  const isStandby = (node: string): boolean =>
    rows.some((row) => nodeNamed(lab, row.name) === node);
  const found =
    name === 'sync'
      ? replicas.find(isStandby)
      : (replicas.find((n) => !isStandby(n)) ?? replicas[0]);
  if (found === undefined) throw labError('there is no synchronous standby at the moment');
  return found;
}

/** Picks a switchover's target. In synchronous mode, Patroni accepts only a synchronous standby. */
async function candidateOf(lab: Lab, print: Print): Promise<string> {
  const leader = leaderOf(lab);
  const streaming = lab.probes.nodesThatAre('replica');
  if (streaming.length > 0) await untilModesApply(lab, print, ['synchronous_mode']);
  const members = await membersOf(lab, leader);
  const fit = members.filter(({ name, tags }) => streaming.includes(name) && !tags?.nofailover);
  const candidate = fit.find(isSync) ?? fit[0];
  if (candidate === undefined) throw labError('no replica can take over');
  return candidate.name;
}

export async function switchover(lab: Lab, print: Print, name?: string): Promise<void> {
  if (!hasQuorum(lab)) throw labError('etcd has no quorum: "heal" restarts its members');
  const candidate = name ?? (await candidateOf(lab, print));
  const sinceMs = performance.now();
  lab.timeline.action(`switchover to ${candidate}`);
  const readLog = followLog(lab, lab.probes.nodesThatAre('primary')[0] ?? candidate);
  const flags = ['--candidate', nameOf(lab, candidate), '--force'];
  const output = await patronictl(lab, print, 'switchover', ...flags);
  // patronictl exits with 0 even if refused. "Status unknown" only means a slow switchover.
  let refusal = /failed, details: (?!.*status unknown)(.*)/.exec(output)?.[1];
  await untilNodes(lab, print, `${candidate} to become the leader`, () => {
    // If patronictl cannot reach the leader, it requests the switchover through etcd. A refusal
    // then appears only in Patroni's log.
    refusal ??= /no healthy members found.*/.exec(readLog().join('\n'))?.[0];
    return refusal === undefined ? whyNotLeader(lab, candidate) : null;
  });
  if (refusal !== undefined) throw new NotReached(Exit.ERROR, `${REFUSED}: ${refusal}`);
  print(`${candidate} is the leader after ${secondsSince(sinceMs)}\n`);
}

export async function failover(lab: Lab, print: Print): Promise<void> {
  const lost = leaderOf(lab);
  const others = activeNodes(lab).filter((node) => node !== lost);
  if (others.length === 0) throw labError('no replica can take over');
  print(`Killing the leader, ${lost}. A replica takes over when the leader key expires.\n`);
  const sinceMs = performance.now();
  const { timeline } = lab;
  const text = `killed ${lost}`;
  const span: FaultSpan = {
    action: 'failover',
    text,
    targets: [lost],
    fromMs: timeline.now(),
    toMs: null,
  };
  timeline.record.faults.push(span);
  timeline.action(text);
  try {
    await stopProgram(lab, lost, 'SIGKILL');
    const obstacle = async (): Promise<string | null> => {
      const reasons = await Promise.all(others.map((node) => whyNotLeader(lab, node)));
      return reasons.includes(null) ? null : reasons.join('; ');
    };
    await until(lab, print, 'a promotion', obstacle, WAIT_MS_MAX + timingOf(lab).ttlMs);
    print(`${leaderOf(lab)} is the leader after ${secondsSince(sinceMs)}\n`);
    await startIfDown(lab, [lost]);
    timeline.action(`restarted ${lost}`);
  } finally {
    span.toMs = timeline.now();
  }
}

const secondsSince = (ms: number): string => seconds(performance.now() - ms);

/** Changes the dynamic configuration, and returns when every active node has applied it. */
export async function setConfig(lab: Lab, print: Print, key: string, text: string): Promise<void> {
  const value: unknown = yaml().parse(text, YAML);
  const keys = keysOf(key);
  const isApplied = (node: string): boolean => {
    const config: unknown = appliedConfigOf(lab, node);
    const applied = keys.reduce((section, one) => Object(section)[one], config);
    return isDeepStrictEqual(applied ?? null, value);
  };
  if (activeNodes(lab).length === 0) throw labError('no Patroni is running');
  const [tooNew] = tooNewIn(nested(['bootstrap', 'dcs', ...keys], value), lab.versions.patroni);
  if (tooNew !== undefined) throw labError(`setting ${key} would have no effect: ${tooNew[1]}`);
  const [, section, parameter] = /^(postgresql\.parameters\w*)\.(.+)/.exec(key) ?? [];
  if (section && parameter) await checkParameter(lab, section, parameter.toLowerCase());
  await patronictl(lab, print, 'edit-config', '--force', '--quiet', '--set', `${key}=${text}`);
  await until(lab, print, `${key} to take effect`, () => {
    const behind = activeNodes(lab).find((node) => !isApplied(node));
    return behind === undefined ? null : `not on ${behind}, ${lastMessageOf(lab, behind)}`;
  });
  await untilModesApply(lab, print, [key.replace('synchronous_cross_site', 'synchronous_mode')]);
}

/** Refuses a parameter that Patroni would accept without any effect on PostgreSQL. */
async function checkParameter(lab: Lab, section: string, name: string): Promise<void> {
  const refuse = (why: string) => labError(`setting ${name} would have no effect: ${why}`);
  const isOfRole = section !== 'postgresql.parameters';
  if (isOfRole && PROTECTED.test(name)) throw refuse('it cannot differ between roles');
  for (const node of lab.nodes) {
    const own = Object.keys(Object(valueAt(configOf(lab, node), section)));
    // A node's own section for a role hides the whole dynamic one.
    const isHidden = own.some((key) => isOfRole || key.toLowerCase() === name);
    if (isHidden) throw refuse(`${node}.yml overrides it`);
  }
  const text = `select context from pg_settings where lower(name) = '${name}'`;
  const [row] = await lab.probes.query<{ context: string }>(leaderOf(lab), text);
  if (row === undefined && !name.includes('.')) throw refuse('PostgreSQL has no such parameter');
  if (row?.context === 'postmaster') throw refuse('it needs a restart');
}

/** Waits until failsafe and synchronous mode, if on, take effect: one or two Patroni cycles. */
export async function untilModesApply(
  lab: Lab,
  print: Print,
  keys: readonly string[] = ['failsafe_mode', 'synchronous_mode'],
): Promise<void> {
  const nodes = activeNodes(lab);
  const config = dynamicConfigOf(lab);
  const isWanted = (key: string): boolean => keys.includes(key) && isOn(config[key]);
  if (isWanted('failsafe_mode')) {
    await untilNodes(lab, print, 'failsafe_mode, which needs Patroni 3', async () => {
      for (const node of nodes) {
        const known = await get<object>(lab, node, '/failsafe');
        if (!nodes.every((name) => nameOf(lab, name) in known))
          return `${node} does not know all nodes yet`;
      }
      return null;
    });
  }
  const mode = synchronousModeOf(config['synchronous_mode'], lab.versions.patroni);
  if (isWanted('synchronous_mode') && mode !== false && !isOn(config['pause'])) {
    await untilNodes(lab, print, 'a synchronous standby', async () => {
      const leader = leaderOf(lab);
      const { synchronous, allowed, preferred } = await standbysOf(lab, leader);
      const streaming = (names: readonly string[]): number =>
        names.filter((name) => lab.probes.roleOf(name) === 'replica').length;
      const given = Number(config['synchronous_node_count'] ?? 1);
      const count = mode === 'quorum' ? Math.max(streaming(preferred), given) : given;
      const wanted = Math.max(Math.min(count, streaming(allowed)), Math.min(allowed.length, 1));
      // Patroni replaces a synchronous standby once one in a better site streams.
      const isFinal =
        preferred.length === allowed.length ||
        streaming(preferred) === 0 ||
        preferred.some((name) => synchronous.includes(name));
      return synchronous.length >= wanted && isFinal ? null : lastMessageOf(lab, leader);
    });
  }
}

/** Returns the synchronous standbys, those that Patroni may choose, and those that it prefers. */
export async function standbysOf(lab: Lab, leader: string) {
  const members = await membersOf(lab, leader);
  const mode = crossSiteOf(dynamicConfigOf(lab)['synchronous_cross_site']);
  const own = members.find(({ name }) => name === leader)?.site;
  const fit = members
    .filter(({ name }) => name !== leader && lab.processes.isActive(name))
    .filter(({ tags }) => !tags?.nosync && !tags?.replicatefrom && !tags?.nofailover);
  const rated = (wanted: RegExp): string[] =>
    fit.filter(({ site }) => wanted.test(suitabilityOf(mode, own, site))).map(({ name }) => name);
  return {
    synchronous: members.filter(isSync).map(({ name }) => name),
    allowed: rated(/allowed|preferred/),
    preferred: rated(/preferred/),
  };
}

/** Sets `failsafe_mode` or `synchronous_mode`, unless it has that state already. */
export async function setMode(lab: Lab, print: Print, key: string, state: boolean): Promise<void> {
  const nodes = activeNodes(lab);
  const isSet = (node: string): boolean => isOn(appliedConfigOf(lab, node)[key]) === state;
  if (nodes.length > 0 && nodes.every(isSet)) await untilModesApply(lab, print, [key]);
  else await setConfig(lab, print, key, String(state));
  const name = key === 'failsafe_mode' ? 'Failsafe' : 'Synchronous';
  print(`${name} mode is ${state ? 'on' : 'off'}.\n`);
}

export function timingOf(lab: Lab): { ttlMs: number; loopMs: number } {
  // These are Patroni's defaults.
  const { ttl = 30, loop_wait: loop = 10 } = dynamicConfigOf(lab);
  return { ttlMs: ttl * 1000, loopMs: loop * 1000 };
}

/** Returns the time needed for the leader key to expire and a replica to be promoted. */
export function failoverMsOf(lab: Lab): number {
  const { ttlMs, loopMs } = timingOf(lab);
  // Replicas postpone their race for this long while the old primary still sends them WAL.
  const backoffMs = 1000 * (Number(dynamicConfigOf(lab)['primary_race_backoff']) || 0);
  return ttlMs + 2 * loopMs + backoffMs;
}
