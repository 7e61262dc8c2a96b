// Plays a leader's crash, silence, isolation and handover on Go's etcd and on this server. With
// `behaveAs: '3.7'` the same calls must meet the same kinds of error, and without it they do not.
/** @module-tag ci-long */
import { expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { type ClusterOptions, type Etcd, type EtcdCluster, startCluster } from '../../src/index.ts';
import { ETCD_3_7, OUR_PROGRAM } from '../support/etcd-programs.ts';
import { post } from '../support/post.ts';
import { until } from '../support/until.ts';

/** Twice the default, so that even on a busy machine the calls are sent before the election. */
const ELECTION_MS = 2000;
/**
 * Embedded members tick together, so two that draw the same timeout split the vote. After two split
 * votes, a read can time out before there is a leader. Short ticks give more timeouts to draw from.
 */
const HEARTBEAT_MS = 20;
const CALL_MS_MAX = 60_000;
const KEY = btoa('key');
const LEASE = '7';

/** A member as its clients see it. They use the JSON gateway, and never retry. */
class Member {
  readonly name: string;
  readonly id: string;
  readonly #url: string;

  constructor({ name, memberId, clientUrls }: Etcd) {
    this.name = name;
    this.id = String(BigInt(`0x${memberId}`));
    this.#url = clientUrls.join();
  }

  #send(path: string, body: object, ms = CALL_MS_MAX, headers = {}) {
    return post(this.#url, path, body, { headers, signal: AbortSignal.timeout(ms) });
  }

  async call(path: string, body: object, ms?: number): Promise<string> {
    return kindOf(await (await this.#send(path, body, ms)).text());
  }

  /** Opens a watch, and returns the function that waits for its next response. */
  async watch(key: string, headers = {}): Promise<() => Promise<string>> {
    const { body } = await this.#send('watch', { create_request: { key } }, CALL_MS_MAX, headers);
    const reader = must(body, 'a stream').pipeThrough(new TextDecoderStream()).getReader();
    const next = async () => {
      let line = '';
      while (!line.includes('}\n')) line += must((await reader.read()).value, 'a further line');
      return kindOf(line);
    };
    expect(await next()).toBe('OK');
    return next;
  }

  /** Starts one call of each kind. */
  calls() {
    return {
      write: this.call('kv/put', { key: KEY }),
      lock: this.call('lock/lock', { name: btoa(`lock${this.name}`), lease: LEASE }),
      read: this.call('kv/range', { key: KEY }),
      renewal: this.call('lease/keepalive', { ID: LEASE }),
      ttl: this.call('lease/timetolive', { ID: LEASE }),
    };
  }
}

/** Which cause a timeout names depends on who wins the election. */
function kindOf(text: string): string {
  const json = JSON.parse(text);
  const { code, message } = typeof json.error === 'object' ? json.error : json;
  return code === undefined ? 'OK' : `${code} ${message.replace(/, possibly due to .*/, '')}`;
}

async function outcomes(calls: Record<string, Promise<string>>): Promise<Record<string, string>> {
  const entries = Object.entries(calls).map(async ([name, call]) => [name, await call]);
  return Object.fromEntries(await Promise.all(entries));
}

type Play = (
  cluster: EtcdCluster,
  leader: Member,
  follower: Member,
  other: Member,
) => Promise<object>;

const PLAYS: Readonly<Record<string, Play>> = {
  async crash(cluster, leader, follower) {
    await cluster.crash(leader.name);
    return { follower: await outcomes(follower.calls()) };
  },

  async silence(cluster, leader, follower) {
    cluster.pause(leader.name);
    // A signal takes effect asynchronously.
    const isSilent = () => leader.call('maintenance/status', {}, 200).then(() => null, Boolean);
    await until('the leader is silent', isSilent, CALL_MS_MAX);
    return { follower: await outcomes(follower.calls()) };
  },

  async isolation(cluster, leader, follower) {
    const watch = await leader.watch(KEY, { 'Grpc-Metadata-hasleader': 'true' });
    cluster.isolate(leader.name);
    const [atLeader, atFollower] = [{ ...leader.calls(), watch: watch() }, follower.calls()];
    // With these ticks, a stall of 60 ms changes the outcome. The last test of this file covers it.
    atLeader.renewal = atLeader.renewal.then(() => 'answered');
    return { leader: await outcomes(atLeader), follower: await outcomes(atFollower) };
  },

  /** The successor is paused for a moment, so that the calls arrive during the transfer. */
  async handover(cluster, leader, follower, successor) {
    const pause = cluster.pause(successor.name);
    const transfer = leader.call('maintenance/transfer-leadership', { targetID: successor.id });
    const refuses = async () =>
      (await leader.call('kv/put', { key: KEY }, 300).catch(String)) !== 'OK';
    await until('the transfer has begun', refuses, CALL_MS_MAX);
    const [atLeader, atFollower] = [leader.calls(), follower.calls()];
    await Promise.all(
      [atLeader, atFollower].flatMap(({ read, ttl, renewal }) => [read, ttl, renewal]),
    );
    // This read follows the forwarded writes to the leader and back.
    await follower.call('kv/range', { key: KEY });
    pause.clear();
    expect(await transfer).toBe('OK');
    return { leader: await outcomes(atLeader), follower: await outcomes(atFollower) };
  },
};

async function played(play: Play, started: Promise<EtcdCluster>, all: Promise<unknown>) {
  await using cluster = await started;
  // Starting a cluster takes CPU time, which would delay the calls at the others.
  await all;
  const leader = new Member(await cluster.leader());
  const [follower, other] = cluster.names
    .filter((name) => name !== leader.name)
    .map((name) => new Member(cluster.member(name))) as [Member, Member];
  expect(await leader.call('lease/grant', { ID: LEASE, TTL: 600 })).toBe('OK');
  for (const member of [leader, follower, other]) {
    expect(await member.call('kv/range', { key: KEY })).toBe('OK');
  }
  const nextEvent = await follower.watch(btoa('last'));
  const result = await play(cluster, leader, follower, other);
  expect(await follower.call('kv/put', { key: btoa('last') })).toBe('OK');
  return { ...result, watch: await nextEvent() };
}

it.each(Object.entries(PLAYS))(
  "with behaveAs 3.7, clients get etcd's errors during a leader's %s",
  async (_, play) => {
    const servers: ClusterOptions[] = [
      { program: ETCD_3_7 },
      { program: OUR_PROGRAM },
      {},
      { behaveAs: 'etcd-node' },
    ];
    const timing = { heartbeatInterval: HEARTBEAT_MS, electionTimeout: ELECTION_MS };
    const subjects = servers.map((options) => startCluster(3, { ...options, ...timing }));
    const all = Promise.allSettled(subjects);
    const plays = subjects.map((subject) => played(play, subject, all));
    await Promise.allSettled(plays);
    const [etcd, server, strictKit, kindKit] = await Promise.all(plays);
    expect(etcd).toMatchObject({ follower: { write: '14 etcdserver: request timed out' } });
    expect(strictKit).toEqual(etcd);
    expect(server).toEqual(etcd);
    expect(kindKit).toMatchObject({
      follower: { write: 'OK', lock: 'OK', read: 'OK', renewal: 'OK' },
    });
  },
);

// After a stall of three ticks, a renewal needs a quorum (A57). So the ticks here are long, one
// cluster runs at a time, and a renewal before the fault makes up for a stall during the start.
it.each([
  ["Go's etcd", { program: ETCD_3_7 }],
  ['this server', { program: OUR_PROGRAM }],
  ['the kit', {}],
])('a leader of %s that has just been isolated still renews a lease', async (_, options) => {
  const timing = { heartbeatInterval: ELECTION_MS / 5, electionTimeout: ELECTION_MS };
  await using cluster = await startCluster(3, { ...options, ...timing });
  const leader = new Member(await cluster.leader());
  expect(await leader.call('lease/grant', { ID: LEASE, TTL: 600 })).toBe('OK');
  expect(await leader.call('lease/keepalive', { ID: LEASE })).toBe('OK');
  cluster.isolate(leader.name);
  expect(await leader.call('lease/keepalive', { ID: LEASE })).toBe('OK');
  expect(await leader.call('kv/put', { key: KEY }, 500).catch(String)).toMatch(/^TimeoutError/);
});
