// Plays a leader's crash, silence, isolation and handover on Go's etcd and on this server. With
// `behaveAs: '3.7'` the same calls must meet the same kinds of error, and without it they do not.
/** @module-tag ci-long */
import { expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { startCluster } from '../support/kit.ts';
import { freeAddresses } from '../support/member-flags.ts';
import { post } from '../support/post.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { startRelay } from '../support/relay.ts';
import { until } from '../support/until.ts';
import { findBinaries } from './binaries.ts';

const { node, go } = await findBinaries();
if (go === null) throw new Error('no etcd to compare with: set ETCD_GO_CMD');

/** Twice the default, so that even on a busy machine the calls are sent before the election. */
const ELECTION_MS = 2000;
const CALL_MS_MAX = 60_000;
const KEY = btoa('key');
const LEASE = '7';

/** Three members, and the faults that can strike the one with a given index. */
interface Subject extends AsyncDisposable {
  readonly urls: readonly string[];
  crash(at: number): Promise<void>;
  /** Returns the function that resumes it. */
  pause(at: number): () => void;
  isolate(at: number, id: string): void;
}

async function processes(command: readonly string[], ...flags: string[]): Promise<Subject> {
  const direct = await freeAddresses(3);
  const relays = await Promise.all(direct.map(({ peerUrl }) => startRelay(peerUrl)));
  const addresses = direct.map((one, i) => ({ ...one, advertisedPeerUrl: `${relays[i]?.url}` }));
  flags.push(`--election-timeout=${ELECTION_MS}`);
  const cluster = await ProcessCluster.of(addresses, { command, flags }).start();
  const server = (at: number) => must(cluster.members[at], 'a member');
  return {
    urls: cluster.members.map(({ url }) => url),
    crash: (at) => server(at).kill(),
    pause(at) {
      server(at).freeze();
      return () => server(at).thaw();
    },
    isolate(at, id) {
      const sender = `X-Server-From: ${BigInt(id).toString(16)}`;
      for (const [i, relay] of relays.entries()) relay.freeze(i === at ? '' : sender);
    },
    async [Symbol.asyncDispose]() {
      for (const relay of relays) relay[Symbol.dispose]();
      await cluster.close();
    },
  };
}

async function kit(behaveAs: '3.7' | 'etcd-node'): Promise<Subject> {
  const timing = { heartbeatInterval: 100, electionTimeout: ELECTION_MS };
  const cluster = await startCluster(3, { behaveAs, ...timing });
  const name = (at: number) => must(cluster.names[at], 'a member');
  return {
    urls: cluster.clientUrls,
    crash: (at) => cluster.crash(name(at)),
    pause(at) {
      const fault = cluster.pause(name(at));
      return () => fault.clear();
    },
    isolate: (at) => void cluster.isolate(name(at)),
    [Symbol.asyncDispose]: () => cluster.close(),
  };
}

/** A member as its clients see it. They use the JSON gateway, and never retry. */
class Member {
  readonly at: number;
  readonly #url: string;
  id = '';

  constructor(url: string, at: number) {
    this.#url = url;
    this.at = at;
  }

  #send(path: string, body: object, ms = CALL_MS_MAX, headers = {}) {
    return post(this.#url, path, body, { headers, signal: AbortSignal.timeout(ms) });
  }

  async call(path: string, body: object, ms?: number): Promise<string> {
    return kindOf(await (await this.#send(path, body, ms)).text());
  }

  async leads(): Promise<boolean> {
    const status = JSON.parse(await (await this.#send('maintenance/status', {})).text());
    this.id = status.header.member_id;
    return status.leader === this.id;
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
      lock: this.call('lock/lock', { name: btoa(`lock${this.at}`), lease: LEASE }),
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

type Play = (subject: Subject, leader: Member, follower: Member, other: Member) => Promise<object>;

const PLAYS: Readonly<Record<string, Play>> = {
  async crash(subject, leader, follower) {
    await subject.crash(leader.at);
    return { follower: await outcomes(follower.calls()) };
  },

  async silence(subject, leader, follower) {
    subject.pause(leader.at);
    // A signal takes effect asynchronously.
    const isSilent = () => leader.call('maintenance/status', {}, 200).then(() => null, Boolean);
    await until('the leader is silent', isSilent, CALL_MS_MAX);
    return { follower: await outcomes(follower.calls()) };
  },

  async isolation(subject, leader, follower) {
    const watch = await leader.watch(KEY, { 'Grpc-Metadata-hasleader': 'true' });
    subject.isolate(leader.at, leader.id);
    const [atLeader, atFollower] = [{ ...leader.calls(), watch: watch() }, follower.calls()];
    return { leader: await outcomes(atLeader), follower: await outcomes(atFollower) };
  },

  /** The successor is paused for a moment, so that the calls arrive during the transfer. */
  async handover(subject, leader, follower, successor) {
    const resume = subject.pause(successor.at);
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
    resume();
    expect(await transfer).toBe('OK');
    return { leader: await outcomes(atLeader), follower: await outcomes(atFollower) };
  },
};

async function played(play: Play, started: Promise<Subject>, all: Promise<unknown>) {
  await using subject = await started;
  // Starting a cluster takes CPU time, which would delay the calls at the others.
  await all;
  const members = subject.urls.map((url, at) => new Member(url, at));
  const [first, second, third] = members as [Member, Member, Member];
  expect(await first.call('lease/grant', { ID: LEASE, TTL: 600 })).toBe('OK');
  for (const member of members) expect(await member.call('kv/range', { key: KEY })).toBe('OK');
  const leads = await Promise.all(members.map((member) => member.leads()));
  const leader = must(members[leads.indexOf(true)], 'a leader');
  const [follower, other] = [first, second, third].filter((one) => one !== leader) as [
    Member,
    Member,
  ];
  const nextEvent = await follower.watch(btoa('last'));
  // Starting four clusters can stall this process, and the kit's members with it. After a stall,
  // the first renewal needs a quorum, so it must come before the fault.
  expect(await leader.call('lease/keepalive', { ID: LEASE })).toBe('OK');
  const result = await play(subject, leader, follower, other);
  expect(await follower.call('kv/put', { key: btoa('last') })).toBe('OK');
  return { ...result, watch: await nextEvent() };
}

it.each(Object.entries(PLAYS))(
  "with behaveAs 3.7, clients get etcd's errors during a leader's %s",
  async (_, play) => {
    const subjects = [
      processes(go),
      processes(node, '--ext-behave-as=3.7'),
      kit('3.7'),
      kit('etcd-node'),
    ];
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
