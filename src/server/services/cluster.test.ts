import { beforeEach, describe, expect, it } from 'vitest';
import { authOptions } from '../../../test/support/auth.ts';
import { FakeCluster, memberId, recordedLog } from '../../../test/support/fake-cluster.ts';
import { HandClock } from '../../../test/support/hand-clock.ts';
import { LoneReplica } from '../../../test/support/lone-replica.ts';
import { MemoryRows } from '../../../test/support/memory-rows.ts';
import { FakeCaller } from '../../../test/support/services.ts';
import { AuthStore } from '../../auth/auth-store.ts';
import { type EtcdError, errors } from '../../base/errors.ts';
import { createLeaderCalls } from '../../cluster/leader-calls.ts';
import { MemberChanges } from '../../cluster/member-changes.ts';
import type { ResponseHeader } from '../../codec/gen/etcdserverpb.ts';
import type { Member } from '../../replica/apply/members.ts';
import { Access } from '../calls/access.ts';
import { type ClusterService, createCluster } from './cluster.ts';
import type { ServiceContext } from './context.ts';

let fake: FakeCluster;
let clock: HandClock;
let service: ClusterService;
let auth: AuthStore;
/** The requests forwarded to the leader: URL, member ID and token. */
let asked: [string, bigint, string | null][];
let answer: () => Promise<readonly Member[]>;
let barriers: number;

const header = (): ResponseHeader => ({
  clusterId: fake.clusterId,
  memberId: fake.memberId,
  revision: 0,
  raftTerm: 5,
});

let promotions: string[];

beforeEach(async () => {
  promotions = [];
  fake = await FakeCluster.of(3, 1);
  clock = new HandClock();
  await clock.advance(60_000);
  asked = [];
  barriers = 0;
  answer = async () => fake.members.list();
  const replica = Object.assign(fake, {
    term: 5,
    async readBarrier() {
      barriers++;
    },
  });
  const options = authOptions();
  auth = new AuthStore({ ...options, rows: new MemoryRows() });
  const users = {
    view: () => ({ auth }),
    applied: 1,
    whenApplied: () => Promise.reject(errors.timeoutWaitAppliedIndex),
  };
  const { log } = recordedLog();
  const basis = {
    config: { extBehaveAs: 'etcd-node' },
    clock,
    log,
    replica,
    access: new Access(users, options.tokens, log),
    observation: {
      promoted: (error: EtcdError | null) => promotions.push(error?.message ?? ''),
    },
  };
  service = createCluster(
    basis as unknown as ServiceContext,
    new MemberChanges({ replica, strict: true, clock, log }),
    createLeaderCalls({
      replica,
      clock,
      requestTimeoutMs: 7000,
      electionTimeoutMs: 1000,
      followsNewLeader: true,
    }),
    {
      promote(url, id, token) {
        asked.push([url, id, token]);
        return answer();
      },
    },
  );
});

const ids = (members: readonly { readonly id: bigint }[]): bigint[] => members.map(({ id }) => id);

describe('membership changes', () => {
  it('return all members, and MemberAdd also the new member', async () => {
    const added = await service.memberAdd({ peerUrls: ['http://a:1'], isLearner: false });
    expect(added.header).toEqual(header());
    expect(added.member).toMatchObject({ name: '', peerUrls: ['http://a:1'], clientUrls: [] });
    expect(added.members).toHaveLength(5);
    expect(added.members).toContainEqual(added.member);
    const id = added.member?.id ?? memberId(0);
    const updated = await service.memberUpdate({ id, peerUrls: ['http://b:1'] });
    expect(updated.members.find((member) => member.id === id)?.peerUrls).toEqual(['http://b:1']);
    const removed = await service.memberRemove({ id });
    expect(ids(removed.members)).toEqual([1n, 2n, 3n, 4n]);
  });

  it('fail with the reason if they are invalid', async () => {
    const bad = service.memberAdd({ peerUrls: [], isLearner: true });
    await expect(bad).rejects.toBe(errors.memberBadUrls);
    await expect(service.memberRemove({ id: memberId(9) })).rejects.toBe(errors.memberNotFound);
  });
});

describe('the outcome of a learner promotion', () => {
  it('is reported to the metrics observer', async () => {
    const missing = service.memberPromote({ id: memberId(9) });
    await expect(missing).rejects.toBe(errors.memberNotFound);
    await service.memberPromote({ id: memberId(4) }).catch(() => {});
    expect(promotions).toEqual([errors.memberNotFound.message, '']);
  });
});

describe('a membership change without quorum', () => {
  it('fails at the request timeout', async () => {
    const urls = ['http://127.0.0.1:2380', 'http://127.0.0.1:2381'];
    const initialCluster = urls.map((url, i) => {
      return { name: ['one', 'two'][i] ?? '', peerUrls: [url] };
    });
    const start = { kind: 'new', name: 'one', clusterToken: 'token', initialCluster } as const;
    const lone = await LoneReplica.start({ start });
    const { replica } = lone;
    const changes = new MemberChanges({
      replica,
      strict: false,
      clock: lone.clock,
      log: recordedLog().log,
    });
    const ended = changes.remove(replica.memberId).catch((error: unknown) => error);
    await lone.clock.settle();
    await lone.clock.advance(7000);
    expect(await ended).toBe(errors.deadlineExceeded);
    await lone.close();
  });
});

describe('MemberList', () => {
  it('waits for a read index only if linearizable', async () => {
    const { members } = await service.memberList({ linearizable: false });
    expect(ids(members)).toEqual([1n, 2n, 3n, 4n]);
    expect(members[3]?.isLearner).toBe(true);
    expect(barriers).toBe(0);
    await service.memberList({ linearizable: true });
    expect(barriers).toBe(1);
  });

  it('needs a user with auth on, on the gateway too', async () => {
    auth.addUser({ name: 'root', password: '', options: null, hashedPassword: 'c2VjcmV0' });
    auth.grantRole('root', 'root');
    auth.enable();
    const gateway = Object.assign(new FakeCaller(), { overGateway: true });
    const ask = (caller: FakeCaller) => service.memberList({ linearizable: false }, caller);
    await expect(ask(new FakeCaller())).rejects.toBe(errors.userEmpty);
    await expect(ask(gateway)).rejects.toBe(errors.userEmpty);
    gateway.headers.set('authorization', 'none.1');
    await expect(ask(gateway)).rejects.toBe(errors.invalidAuthToken);
  });
});

describe('a learner promotion', () => {
  it('runs locally on the leader', async () => {
    const { members } = await service.memberPromote({ id: memberId(4) });
    expect(members.filter(({ isLearner }) => isLearner)).toEqual([]);
    expect(asked).toEqual([]);
  });

  it('is forwarded to the leader with the token of the caller', async () => {
    fake.lead = memberId(2);
    answer = async () => [{ ...fake.members.list()[3], id: memberId(7) } as Member];
    for (const [name, value] of [
      ['token', 'a'],
      ['authorization', 'b'],
      ['other', 'c'],
    ] as const) {
      const caller = new FakeCaller();
      caller.headers.set(name, value);
      const { members } = await service.memberPromote({ id: memberId(4) }, caller);
      expect(ids(members)).toEqual([7n]);
    }
    const url = 'http://127.0.0.1:10002';
    expect(asked).toEqual([
      [url, 4n, 'a'],
      [url, 4n, 'b'],
      [url, 4n, null],
    ]);
  });

  it.each([errors.memberNotFound, errors.memberNotLearner, errors.learnerNotReady])(
    'fails with the error from the leader: %s',
    async (error) => {
      fake.lead = memberId(2);
      answer = () => Promise.reject(error);
      await expect(service.memberPromote({ id: memberId(4) })).rejects.toBe(error);
      expect(asked).toHaveLength(1);
    },
  );

  it('succeeds if a leader promoted the learner and was lost before it responded', async () => {
    fake.lead = memberId(2);
    answer = () => Promise.reject(asked.length === 1 ? new Error('EOF') : errors.memberNotLearner);
    const promoted = service.memberPromote({ id: memberId(4) });
    await clock.settle();
    fake.elect(memberId(3));
    expect(ids((await promoted).members)).toContain(4n);
    expect([asked.length, barriers]).toEqual([2, 1]);
  });

  it('is retried until it times out if forwarding fails with an unrecognized error', async () => {
    fake.lead = memberId(2);
    // As in etcd, other errors lose their type on the peer port.
    answer = () => Promise.reject(new Error('500 Internal Server Error'));
    const refused = service.memberPromote({ id: memberId(4) }).catch((error: unknown) => error);
    await clock.settle();
    await clock.advance(7000);
    expect(await refused).toBe(errors.timeout);
    expect(asked.length).toBeGreaterThan(100);
  });
});
