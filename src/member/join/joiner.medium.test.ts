// The cases of `joiner.test.ts` that take longer.

import { describe, expect, it } from 'vitest';
import { expectJoinToResume, FOREIGN, KINDS, World } from '../../../test/support/join-world.ts';
import { errors } from '../../base/errors.ts';

it.each([
  ['a new member', 'a kill'],
  ['a new member', 'a power loss'],
  ['an emptied member', 'a kill'],
  ['an emptied member', 'a power loss'],
  ['a damaged member', 'a kill'],
] as const)('with --ext-join, %s finishes joining after %s at any step', (kind, how) =>
  expectJoinToResume(kind, how),
);

describe('a member with intact data and --ext-join', () => {
  async function warnings(second: string, onCall: World['onCall'], ms = 30_000) {
    const world = new World();
    await world.start();
    world.calls.length = 0;
    world.config = { ...world.config, extJoin: ['https://10.0.0.1:2379', second] };
    world.onCall = onCall;
    await world.start(ms);
    expect(world.changes).toEqual([]);
    return world.warnings.join('\n');
  }
  const SECOND = 'https://10.0.0.2:2379';

  it.each([
    [[3], 1],
    [[2, 3], 0],
  ])(
    'warns that it could bootstrap a second cluster if it is the only initial member (initial members: %j, warnings: %d)',
    async (numbers, count) => {
      const world = new World();
      await world.start();
      const initialCluster = numbers.map((n) => `m${n}=https://10.0.0.${n}:2380`).join();
      world.config = { ...world.config, extJoinMayFound: true, initialCluster };
      await world.start(30_000);
      expect(world.warnings).toHaveLength(count);
    },
  );

  it('warns of an endpoint in another cluster', async () => {
    expect(await warnings(FOREIGN, () => {})).toMatch(/^https:..10.0.1.1:2379 is in cluster ff/);
  });

  it('warns within about an hour after its user has lost the root role', async () => {
    let left = 2;
    const onCall: World['onCall'] = (method, isApplied) => {
      if (method === 'RoleList' && !isApplied && left-- <= 0) throw errors.permissionDenied;
    };
    expect(await warnings(SECOND, onCall, 3_610_000)).toContain('needs the root role');
  });

  it('warns if no endpoint responds, but not if one does', async () => {
    const downAt =
      (text: string): World['onCall'] =>
      (_method, _isApplied, url) => {
        if (url.includes(text)) throw errors.timeout;
      };
    expect(await warnings(SECOND, downAt('10.0.0.'))).toContain('no endpoint responds');
    expect(await warnings(SECOND, downAt(SECOND))).toBe('');
  });
});

describe.each(Object.entries(KINDS))('with --ext-join, %s', (_, create) => {
  it.each([
    ['3.7.5', 'MemberList'],
    ['3.4.23', 'Range'],
  ])('changes nothing while the etcd %s cluster has no quorum', async (version, needsQuorum) => {
    const world = Object.assign(await create(), { version, stopsAfterMs: 60_000 });
    world.onCall = (method) => {
      if (method === needsQuorum) throw errors.timeout;
    };
    await expect(world.start()).rejects.toBe(errors.stopped);
    await world.expectUnchanged();
    expect(world.reasons).toEqual(Array(2).fill('no endpoint responds with a quorum'));
  });
});
