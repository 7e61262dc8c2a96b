// Starts the members that the table of settings observes.
import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { errorMessage } from '../../../src/base/errors.ts';
import type { Clock } from '../../../src/base/ports.ts';
import { configFromOptions } from '../../../src/config/options.ts';
import type { Etcd, EtcdCluster, EtcdOptions } from '../../../src/index.ts';
import { planOf } from '../../../src/kit/embed/options.ts';
import { silentLog } from '../../../src/log/log.ts';
import { type Member, openMember } from '../../../src/member/member.ts';
import { MemoryDataDir } from '../../../src/member/memory-data-dir.ts';
import { systemClock } from '../../../src/platform/clock.ts';
import { startCluster, startEtcd } from '../../support/kit.ts';
import type { Observer } from './entry.ts';

export const newDirectory = (): string => mkdtempSync(join(tmpdir(), 'settings-'));

/** Observes an in-memory member in manual time. */
export function onMember(look: (etcd: Etcd) => unknown, options: EtcdOptions = {}): Observer {
  return async (setting) => {
    await using etcd = await startEtcd({ time: 'manual', ...options, ...setting });
    return await look(etcd);
  };
}

/** Observes a cluster of two in-memory members in manual time. */
export function onPair(
  look: (cluster: EtcdCluster, leader: Etcd) => unknown,
  options: EtcdOptions = {},
): Observer {
  return async (setting) => {
    await using cluster = await startCluster(2, { time: 'manual', ...options, ...setting });
    return await look(cluster, await cluster.leader());
  };
}

/** Observes whether a member has logged `message` by the end of `act`. */
export function logs(
  message: string,
  act: (etcd: Etcd) => Promise<unknown>,
  options: EtcdOptions = {},
): Observer {
  const look = (etcd: Etcd) => act(etcd).then(() => hasLogged(etcd, message));
  return onMember(look, { keepLog: true, ...options });
}

export function hasLogged(etcd: Pick<Etcd, 'serverLog'>, message: string): boolean {
  return etcd.serverLog().lines.some((line) => line.includes(message));
}

/** Resolves with 'ok', or with the message of the error. */
export function outcomeOf(work: Promise<unknown>): Promise<string> {
  return work.then(() => 'ok', errorMessage);
}

/** Observes whether a member starts: 'ok', or the message of the error. */
export function starts(options: EtcdOptions = {}): Observer {
  return (setting) => outcomeOf(startEtcd({ ...options, ...setting }).then((etcd) => etcd.close()));
}

/** Returns the sum of the samples of a metric. */
export async function metric(etcd: Etcd, name: string): Promise<number> {
  const text = await (await fetch(`${etcd.clientUrls[0]}/metrics`)).text();
  const samples = text.matchAll(RegExp(`^${name}(?:{.*})? (.*)`, 'gm'));
  return [...samples].reduce((sum, [, value]) => sum + Number(value), 0);
}

export async function overwrite(etcd: Etcd, count: number, bytes = 1): Promise<void> {
  for (let i = 0; i < count; i++) await etcd.client.put('key', 'v'.repeat(bytes));
}

/** Begins to start an in-memory member. Unlike with `startEtcd`, the start can be abandoned. */
export async function launch(options: EtcdOptions, clock: Clock = systemClock) {
  const { config } = configFromOptions(planOf(options).settings);
  const problems: string[] = [];
  const note = (message: string): void => void problems.push(message);
  let member: Member | undefined;
  const opened = await openMember({
    config,
    clock,
    log: { ...silentLog(), warn: note, error: note },
    memory: new MemoryDataDir(),
    wrapPeers: (peers) => peers,
    onRunning(running) {
      member = running;
    },
    onFatal(error) {
      throw error;
    },
    onRemoved() {},
  });
  const outcome = outcomeOf(opened.start(config));
  return {
    outcome,
    /** The messages of the warnings and errors that the member has logged. */
    problems,
    async [Symbol.asyncDispose]() {
      await (member?.close('killed') ?? opened.close());
      await outcome;
    },
  };
}
