import { expect, it, vi } from 'vitest';
import { authRulesCheck, hasOlderAuthRules } from './peer-versions.ts';

it.each(
  [
    ['3.3.27', '3.4.23', '3.4.43', '3.5.16', '3.5.29', '3.6.0', '3.6.10'].map((one) => [one, true]),
    ['3.4.44', '3.5.30', '3.6.11', '3.7.0', '3.8.0-alpha.0', '4.0.0', ''].map((one) => [
      one,
      false,
    ]),
  ].flat(),
)('hasOlderAuthRules for etcd version "%s" returns %s', (version, isOlder) => {
  expect(hasOlderAuthRules(String(version))).toBe(isOlder);
});

it('a peer with outdated permission rules is reported while auth is on, until it is upgraded or removed', async () => {
  const peer = { id: 2n, peerUrls: ['down', 'up'] };
  const state = { enabled: false, sinceMs: 1 as number | null, server: '3.5.16', members: [peer] };
  const members = { list: () => state.members, get: () => state.members[0] ?? null };
  const replica = {
    view: () => ({ auth: state, members }),
    walGuard: { mayHaveOlderPeers: true },
    peers: { activeSinceMs: () => state.sinceMs },
  };
  const version = vi.fn(async (url: string) => {
    if (url === 'down') throw new Error('refused');
    return { server: state.server, cluster: '3.5.0' };
  });
  const warn = vi.fn();
  const check = authRulesCheck(replica as never, { version }, { warn });
  const after = async (change: Partial<typeof state>) => {
    Object.assign(state, change);
    return [await check(), version.mock.calls.length / 2, warn.mock.calls.length];
  };
  expect(await after({})).toEqual([0, 0, 0]);
  expect(await after({ enabled: true })).toEqual([1, 1, 1]);
  expect(await after({})).toEqual([1, 1, 1]);
  expect(await after({ sinceMs: null })).toEqual([1, 1, 1]);
  expect(await after({ sinceMs: 2 })).toEqual([1, 2, 1]);
  expect(await after({ sinceMs: 3, server: '3.5.30' })).toEqual([0, 3, 1]);
  expect(replica.walGuard.mayHaveOlderPeers).toBe(false);
  expect(await after({ sinceMs: 4, server: '3.5.29' })).toEqual([1, 4, 2]);
  expect(replica.walGuard.mayHaveOlderPeers).toBe(true);
  expect(await after({ members: [] })).toEqual([0, 4, 2]);
});
