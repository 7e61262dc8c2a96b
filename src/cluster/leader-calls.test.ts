import { beforeEach, describe, expect, it } from 'vitest';
import { FakeCluster, memberId } from '../../test/support/fake-cluster.ts';
import { HandClock } from '../../test/support/hand-clock.ts';
import { AssertionError } from '../base/assert.ts';
import { type EtcdError, errors } from '../base/errors.ts';
import { type CallLeader, createLeaderCalls } from './leader-calls.ts';

const TIMEOUT_MS = 7000;

let cluster: FakeCluster;
let clock: HandClock;
let ask: CallLeader;
/** The URLs asked, in order. */
let asked: string[];
let here: () => Promise<string>;
let there: (url: string, signal: AbortSignal) => Promise<string>;
let stop: AbortController;

beforeEach(async () => {
  cluster = await FakeCluster.of(3);
  clock = new HandClock();
  asked = [];
  here = () => Promise.resolve('here');
  there = (url) => Promise.resolve(url);
  stop = new AbortController();
  const { memberId: self } = cluster;
  ask = createLeaderCalls({
    replica: {
      memberId: self,
      get lead() {
        return cluster.lead;
      },
      stopping: stop.signal,
      view: () => cluster,
      onLeaderChange: (listener) => cluster.onLeaderChange(listener),
    },
    clock,
    requestTimeoutMs: TIMEOUT_MS,
    electionTimeoutMs: 1000,
    followsNewLeader: true,
  });
});

function call(finalErrors: readonly EtcdError[] = []): {
  ended: () => unknown;
  promise: Promise<string>;
} {
  let ended: unknown = 'pending';
  const promise = ask({
    runLocal: () => here(),
    notLeaderError: errors.notLeader,
    forward: (url, signal) => {
      asked.push(url);
      return there(url, signal);
    },
    finalErrors,
  });
  promise.then(
    (value) => {
      ended = value;
    },
    (error: unknown) => {
      ended = error;
    },
  );
  return { ended: () => ended, promise };
}

/** Starts a call, and lets it run until it waits for the clock. */
async function begun(answers: readonly EtcdError[] = []): Promise<() => unknown> {
  const { ended } = call(answers);
  await clock.settle();
  return ended;
}

const refuse = (error: unknown) => () => Promise.reject(error);
const unreachable = refuse(new Error('ECONNREFUSED'));

describe('a call forwarded to the leader', () => {
  it('runs locally on the leader, and propagates its error', async () => {
    expect(await call().promise).toBe('here');
    here = refuse(errors.learnerNotReady);
    await expect(call().promise).rejects.toBe(errors.learnerNotReady);
    expect(asked).toEqual([]);
    expect(clock.timerCount).toBe(0);
  });

  it('tries the peer URLs of the leader in order', async () => {
    cluster.add({ id: memberId(4), peerUrls: ['http://a:1', 'http://b:1', 'http://c:1'] });
    cluster.lead = memberId(4);
    there = (url) => (url === 'http://b:1' ? Promise.resolve(url) : unreachable());
    expect(await call().promise).toBe('http://b:1');
    expect(asked).toEqual(['http://a:1', 'http://b:1']);
    expect(clock.timerCount).toBe(0);
  });

  it('is retried at the current leader after a pause', async () => {
    cluster.lead = memberId(2);
    there = unreachable;
    const ended = await begun();
    await clock.advance(120);
    expect(asked).toEqual(Array(3).fill('http://127.0.0.1:10002'));
    cluster.lead = memberId(3);
    there = (url) => Promise.resolve(url);
    await clock.advance(50);
    expect(ended()).toBe('http://127.0.0.1:10003');
  });

  it('fails on a non-retryable error, and is retried after any other error', async () => {
    cluster.lead = memberId(2);
    there = refuse(errors.leaseNotFound);
    await expect(call([errors.leaseNotFound]).promise).rejects.toBe(errors.leaseNotFound);
    const other = await begun([errors.memberNotFound]);
    await clock.advance(TIMEOUT_MS - 1);
    expect(other()).toBe('pending');
    await clock.advance(1);
    expect(other()).toBe(errors.timeout);
    expect(clock.timerCount).toBe(0);
  });

  it('runs locally once this member is elected and ready', async () => {
    cluster.lead = null;
    const ended = await begun();
    await clock.advance(1000);
    here = refuse(errors.notLeader);
    cluster.lead = memberId(1);
    await clock.advance(1000);
    expect(ended()).toBe('pending');
    here = () => Promise.resolve('here');
    await clock.advance(50);
    expect(ended()).toBe('here');
    expect(asked).toEqual([]);
  });

  it('times out with noLeader if there is no leader', async () => {
    cluster.lead = null;
    const ended = await begun();
    await clock.advance(TIMEOUT_MS - 1);
    expect(ended()).toBe('pending');
    await clock.advance(1);
    expect(ended()).toBe(errors.noLeader);
  });

  it('waits if the leader is not in the member list', async () => {
    cluster.lead = memberId(9);
    const ended = await begun();
    await clock.advance(TIMEOUT_MS);
    expect(ended()).toBe(errors.noLeader);
  });

  it('is cancelled on timeout, and when the member stops', async () => {
    cluster.lead = memberId(2);
    const signals: AbortSignal[] = [];
    there = (_url, signal) =>
      new Promise((_resolve, reject) => {
        signals.push(signal);
        signal.addEventListener('abort', () => reject(new Error('aborted')));
      });
    const late = await begun();
    await clock.advance(TIMEOUT_MS);
    expect(late()).toBe(errors.timeout);
    const stopped = await begun();
    stop.abort();
    await clock.settle();
    expect(stopped()).toBe(errors.stopped);
    expect(signals.map(({ aborted }) => aborted)).toEqual([true, true]);
    await expect(call().promise).rejects.toBe(errors.stopped);
    expect(clock.timerCount).toBe(0);
  });

  it('abandons an unresponsive leader as soon as another is elected', async () => {
    cluster.lead = memberId(2);
    there = (_url, signal) =>
      new Promise((_resolve, reject) => signal.addEventListener('abort', reject));
    const ended = await begun();
    there = (url) => Promise.resolve(url);
    cluster.elect(memberId(2));
    await clock.advance(1000);
    expect(ended()).toBe('pending');
    cluster.elect(memberId(3));
    await clock.settle();
    expect(ended()).toBe('http://127.0.0.1:10003');
    expect(clock.timerCount).toBe(0);
  });

  it.each([1, 8])(
    'is retried at a total of 20 per second across %d waiting calls',
    async (count) => {
      cluster.lead = memberId(2);
      there = unreachable;
      const calls = await Promise.all(Array.from({ length: count }, () => begun()));
      await clock.advance(1000);
      expect(asked).toHaveLength(count + 20);
      there = () => Promise.resolve('done');
      await clock.advance(50);
      expect(calls.map((ended) => ended())).toEqual(Array(count).fill('done'));
    },
  );

  it('propagates assertion errors', async () => {
    cluster.lead = memberId(2);
    const bug = new AssertionError('broken');
    there = refuse(bug);
    await expect(call().promise).rejects.toBe(bug);
  });
});
