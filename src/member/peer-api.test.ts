import { beforeEach, describe, expect, it } from 'vitest';
import { putRequest } from '../../test/support/put-request.ts';
import { type Services, startServices } from '../../test/support/services.ts';
import { ANONYMOUS_IDENTITY } from '../auth/identity.ts';
import { errors } from '../base/errors.ts';
import type { LeaseId, MemberId } from '../base/types.ts';
import { createPrimaryLeases } from '../cluster/leases.ts';
import type { PeerApi } from '../peer/server.ts';
import type { Member } from '../replica/apply/members.ts';
import { createPeerApi } from './peer-api.ts';

const lease = 7n as LeaseId;
const LEARNER: Member = {
  id: 0xf000_0000_0000_0001n as MemberId,
  name: '',
  peerUrls: ['http://b:1'],
  clientUrls: [],
  isLearner: true,
};

let services: Services;
let api: PeerApi;
let promoted: [bigint, string | null][];

beforeEach(async () => {
  services = await startServices();
  promoted = [];
  const { replica, store, clock } = services;
  api = createPeerApi({
    replica,
    access: { requireAdmin: async () => ANONYMOUS_IDENTITY },
    cluster: {
      async memberPromote({ id }, caller) {
        promoted.push([id, caller?.metadata('token') ?? null]);
        return { header: null, members: [LEARNER] };
      },
    },
    primary: createPrimaryLeases({ replica, clock, checkpoints: false }),
    maintenance: {
      async hashKV({ revision }) {
        const hash = await store.hashKv(revision);
        if (hash instanceof Error) throw hash;
        return { header: null, ...hash };
      },
    },
  });
  await services.run(services.lease.leaseGrant({ id: lease, ttl: 10 }));
  await services.run(services.kv.put(putRequest('a', 'v', lease)));
});

describe('the peer API', () => {
  it('returns the member list', () => {
    const { memberId } = services.replica;
    const own = `{"id":${memberId},"peerURLs":["http://127.0.0.1:2380"],"name":"one"}`;
    expect(api.members()).toBe(`[${own}]\n`);
    expect(api.clusterId).toBe(services.replica.clusterId);
  });

  it('returns the versions', () => {
    const undecided = '{"etcdserver":"3.7.5","etcdcluster":"not_decided","storage":"unknown"}';
    expect(api.version()).toBe(undecided);
  });

  it('promotes a learner with the auth token of the caller', async () => {
    const list = '[{"id":17293822569102704641,"peerURLs":["http://b:1"],"isLearner":true}]\n';
    expect(await api.promote(LEARNER.id, 'secret')).toBe(list);
    expect(promoted).toEqual([[LEARNER.id, 'secret']]);
  });

  it('renews leases', async () => {
    await services.clock.advance(5000);
    expect(await api.leaseKeepAlive(lease)).toBe(10);
    expect(await api.leaseTimeToLive(lease, true)).toEqual({
      ttl: 10,
      grantedTtl: 10,
      keys: ['a'],
    });
    expect(await api.leaseTimeToLive(lease, false)).toEqual({ ttl: 10, grantedTtl: 10, keys: [] });
  });

  it('rejects with leaseNotFound for a missing lease', async () => {
    const none = 8n as LeaseId;
    await expect(api.leaseKeepAlive(none)).rejects.toBe(errors.leaseNotFound);
    await expect(api.leaseTimeToLive(none, true)).rejects.toBe(errors.leaseNotFound);
  });

  it('rejects lease requests unless this member is the primary lessor', async () => {
    services.member.state.lessor.demote();
    await expect(api.leaseKeepAlive(lease)).rejects.toBe(errors.notPrimaryLessor);
    await expect(api.leaseTimeToLive(lease, true)).rejects.toBe(errors.notPrimaryLessor);
    // It may not have applied the grant yet.
    await expect(api.leaseTimeToLive(8n as LeaseId, true)).rejects.toBe(errors.notPrimaryLessor);
  });

  it('times out if committed entries are not applied within a second', async () => {
    services.replica.whenApplied = () => Promise.reject(errors.timeoutWaitAppliedIndex);
    await expect(api.leaseKeepAlive(lease)).rejects.toBe(errors.timeoutWaitAppliedIndex);
    await expect(api.leaseTimeToLive(lease, true)).rejects.toBe(errors.timeoutWaitAppliedIndex);
  });

  it('serves HashKV', async () => {
    const hash = await services.run(api.hashKv(0));
    expect(hash).toMatchObject({ hashRevision: 2, compactRevision: -1 });
    await expect(services.run(api.hashKv(9))).rejects.toBe(errors.futureRev);
  });

  it('returns the downgrade status after a linearizable read', async () => {
    expect(await services.run(api.downgradeEnabled())).toBe(false);
    const started = { enabled: true, ver: '3.6.0' };
    await services.run(services.replica.propose('downgradeInfoSet', started));
    expect(await services.run(api.downgradeEnabled())).toBe(true);
    services.replica.readBarrier = () => Promise.reject(errors.timeout);
    await expect(api.downgradeEnabled()).rejects.toBe(errors.timeout);
  });

  const other = (id: bigint, name: string, isLearner = false): Member => ({
    ...LEARNER,
    ...{ id: id as MemberId, name, isLearner },
  });

  it.each<[string, Member[], bigint[], boolean]>([
    ['a second voter has not started', [other(2n, '')], [], false],
    ['one voter is down and one has not started', [other(2n, 'b'), other(3n, '')], [], false],
    ['only a learner is connected', [other(2n, 'b', true), other(3n, '')], [2n], false],
    ['the connected voters are a quorum', [other(2n, 'b'), other(3n, '')], [2n], true],
    ['the new voter is connected', [other(2n, '')], [2n], true],
    ['the joiner is a learner', [other(2n, 'b'), other(3n, '', true)], [], true],
  ])(
    'fails a downgrade status request at once only if an unstarted voter prevents a quorum (case: %s)',
    async (_, others, active, reads) => {
      const { replica } = services;
      const { members } = replica.view();
      const all = [...members.list(), ...others];
      members.list = () => all;
      replica.peers.activeSinceMs = (id) => (active.includes(id) ? 0 : null);
      replica.readBarrier = () => Promise.reject(errors.timeout);
      await expect(api.downgradeEnabled()).rejects.toBe(reads ? errors.timeout : errors.unhealthy);
    },
  );
});
