import { beforeEach, expect, it } from 'vitest';
import { recordedLog } from '../../test/support/fake-cluster.ts';
import { errors } from '../base/errors.ts';
import type { MemberId } from '../base/types.ts';
import { NO_DOWNGRADE } from '../replica/apply/position.ts';
import { finishDowngrade } from './cluster-version.ts';
import { Periodic } from './periodic.ts';

const settle = () => new Promise((resolve) => setImmediate(resolve));
let answers: (string | null)[];
let proposed: unknown[];
let verdict: Error | null;
let bugs: unknown[];
let looks: number;
/** What the poll of the versions and the proposal wait for. */
let waits: { poll?: Promise<void>; proposal?: Promise<void> };
const replica = {
  isLeader: true,
  state: { downgradeInfo: { enabled: true, targetVersion: '3.7.0' } },
  view() {
    return this.state;
  },
  async propose(kind: string, value: unknown) {
    proposed.push({ kind, value });
    await waits.proposal;
    if (verdict !== null) throw verdict;
    return null;
  },
};

beforeEach(() => {
  [answers, proposed, verdict, bugs, looks] = [['3.7.1'], [], null, [], 0];
  waits = {};
  Object.assign(replica, {
    isLeader: true,
    state: { downgradeInfo: { enabled: true, targetVersion: '3.7.0' } },
  });
});

function start(intervalMs = 5000) {
  const { log, lines } = recordedLog();
  const versions = async () => {
    looks++;
    await waits.poll;
    return answers.map((server, i) => ({ id: BigInt(i + 10) as MemberId, server }));
  };
  const run = (signal: AbortSignal) => finishDowngrade(replica as never, versions, log, signal);
  const periodic = new Periodic({ intervalMs, run });
  let now = 0;
  const pass = async (ms: number): Promise<void> => {
    for (const until = now + ms; now < until;) {
      now += 100;
      periodic.tick(now)?.catch((error: unknown) => bugs.push(error));
      await settle();
    }
  };
  return { lines, pass, periodic };
}

const cancelled = { kind: 'downgradeInfoSet', value: { enabled: false, ver: '' } };

it('the leader finishes a downgrade at the next check once all members run the target version', async () => {
  answers = ['3.7.1', '3.7.0'];
  const { lines, pass } = start();
  await pass(5000);
  expect(proposed).toEqual([]);
  await pass(100);
  expect(proposed).toEqual([cancelled]);
  expect(lines).toEqual([
    { level: 'info', msg: 'the cluster has been downgraded', 'cluster-version': '3.7.0' },
  ]);
});

it('a downgrade stays enabled while a member does not run the target version or does not respond', async () => {
  answers = ['3.7.1', '3.8.2'];
  const { lines, pass } = start();
  await pass(5100);
  expect(lines).toEqual([
    {
      level: 'warn',
      msg: 'remotes server has mismatching etcd version',
      'remote-member-id': 'b',
      'current-server-version': '3.8.0',
      'target-version': '3.7.0',
    },
  ]);
  answers = ['3.7.1', null];
  await pass(5100);
  expect(looks).toBe(2);
  expect(proposed).toEqual([]);
});

it('the downgrade check polls no peer if it is disabled, runs on a follower, or finds no downgrade', async () => {
  const { pass } = start();
  replica.isLeader = false;
  await pass(6000);
  Object.assign(replica, { isLeader: true, state: { downgradeInfo: NO_DOWNGRADE } });
  await pass(6000);
  replica.state.downgradeInfo = { enabled: true, targetVersion: '3.7.0' };
  await start(0).pass(6000);
  expect(looks).toBe(0);
});

it('the downgrade check tolerates a failed proposal, but propagates other errors', async () => {
  const { lines, pass } = start();
  verdict = errors.timeout;
  await pass(5100);
  expect(lines.at(-1)).toMatchObject({ msg: 'failed to cancel downgrade' });
  expect(bugs).toEqual([]);
  verdict = new Error('bug');
  await pass(5100);
  expect(bugs).toEqual([verdict]);
});

it.each(['poll', 'proposal'] as const)(
  'the downgrade check does not delay a shutdown during its %s',
  async (step) => {
    waits[step] = new Promise(() => {});
    const { pass, periodic } = start();
    await pass(5100);
    expect([looks, proposed.length]).toEqual([1, step === 'poll' ? 0 : 1]);
    expect(await Promise.race([periodic.close().then(() => 'closed'), settle()])).toBe('closed');
    expect(bugs).toEqual([]);
  },
);

it('the downgrade check does not finish a new downgrade that began while it was polling peers', async () => {
  let respond = (): void => {};
  waits.poll = new Promise((resolve) => {
    respond = resolve;
  });
  const { lines, pass } = start();
  await pass(5100);
  replica.state.downgradeInfo = { enabled: true, targetVersion: '3.6.0' };
  respond();
  await pass(100);
  expect([looks, proposed, lines]).toEqual([1, [], []]);
});
