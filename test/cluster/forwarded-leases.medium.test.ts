// Lease requests that a follower forwards on real sockets, to a leader whose peer URL is a name.
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import type { IncomingMessage } from 'node:http';
import { expect, it, onTestFinished, vi } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { limits } from '../../src/base/limits.ts';
import type { LeaseId } from '../../src/base/types.ts';
import { keyOf } from '../../src/client/kv/pairs.ts';
import { unaryMethods } from '../../src/client/rpc.ts';
import { configFromOptions } from '../../src/config/options.ts';
import { silentLog } from '../../src/log/log.ts';
import { startMember } from '../../src/member/member.ts';
import { MemoryDataDir } from '../../src/member/memory-data-dir.ts';
import { systemClock } from '../../src/platform/clock.ts';
import { FaultProxy } from '../../src/platform/fault-proxy.ts';
import { nameLookup } from '../../src/platform/name-lookup.ts';
import { Authority } from '../support/certificates.ts';
import { Connection } from '../support/grpc.ts';
import { freeAddresses, initialClusterOf } from '../support/member-flags.ts';
import { startProxy } from '../support/proxies.ts';
import { until } from '../support/until.ts';

const id = 1n as LeaseId;
const { leaseGrant, leaseKeepAlive, leaseTimeToLive, status } = unaryMethods;

/** Starts two members with a lease. Their peer traffic passes through `link`. */
async function twoMembers(scheme: 'http' | 'https', settings: object = {}) {
  const authority = new Authority();
  const { certFile: peerCertFile, keyFile: peerKeyFile } = authority.issue();
  const tls = { peerCertFile, peerKeyFile, peerTrustedCaFile: authority.certFile };
  const link = new FaultProxy();
  onTestFinished(() => link.close());
  const addresses = await Promise.all(
    (await freeAddresses(2)).map(async (address) => {
      const peerUrl = address.peerUrl.replace('http', scheme);
      const advertisedPeerUrl = (await link.forward(peerUrl)).replace('127.0.0.1', 'localhost');
      return { ...address, peerUrl, advertisedPeerUrl };
    }),
  );
  const starts = addresses.map(async ({ name, url, peerUrl, advertisedPeerUrl }) => {
    const { config } = configFromOptions({
      ...{ name, listenClientUrls: [url], advertiseClientUrls: [url] },
      ...{ listenPeerUrls: [peerUrl], initialAdvertisePeerUrls: [advertisedPeerUrl] },
      initialCluster: initialClusterOf(addresses),
      ...(scheme === 'https' ? tls : {}),
      ...settings,
    });
    const member = await startMember({
      ...{ config, log: silentLog(), clock: systemClock, memory: new MemoryDataDir() },
      bootstrapsTogether: true,
      wrapPeers: (peers) => peers,
      onFatal: (error) => expect.unreachable(String(error)),
      onRemoved: () => expect.unreachable(),
    });
    const connection = new Connection(url);
    onTestFinished(() => {
      connection.close();
      return member.close('together');
    });
    const { header, leader } = await connection.call(status, {});
    return { url, peerUrl, connection, isLeader: header?.memberId === leader };
  });
  const members = await Promise.all(starts);
  const [leader, follower] = [true, false].map((leads) =>
    members.find(({ isLeader }) => isLeader === leads),
  );
  await leader?.connection.call(leaseGrant, { id, ttl: 600 });
  return { link, leader: must(leader, 'one leads'), follower: must(follower, 'one follows') };
}

/** Records the responses at a peer URL. The result lists the source ports of a path's requests. */
function watchRequests(peerUrl: string): (path: string) => number[] {
  const requests: { url: string | undefined; port: number }[] = [];
  const onRequest = (message: unknown): void => {
    const { url, socket } = (message as { request: IncomingMessage }).request;
    if (peerUrl.endsWith(`:${socket.localPort}`))
      requests.push({ url, port: socket.remotePort ?? 0 });
  };
  subscribe('http.server.response.finish', onRequest);
  onTestFinished(() => void unsubscribe('http.server.response.finish', onRequest));
  return (path) => requests.flatMap(({ url, port }) => (url === path ? port : []));
}

it('lease requests use the TLS connection that probes keep open', async () => {
  const { leader, follower } = await twoMembers('https');
  const portsOf = watchRequests(leader.peerUrl);
  await until('the follower has probed the leader', () => portsOf('/raft/probing').length > 0);
  // This read follows the probe's response through the link, so the probe has ended after it.
  await follower.connection.call(unaryMethods.range, { key: keyOf('a') });
  await follower.connection.call(leaseKeepAlive, { id });
  await follower.connection.call(leaseTimeToLive, { id });
  const [probed] = portsOf('/raft/probing');
  expect([portsOf('/leases'), portsOf('/leases/internal')]).toEqual([[probed], [probed]]);
});

it.each([
  ['http', 'is silent', () => new Promise<never>(() => {})],
  ['https', 'fails', () => Promise.reject(new Error('ESERVFAIL'))],
] as const)('lease requests get new %s connections while DNS %s', async (scheme, _, lookUp) => {
  const { link, leader, follower } = await twoMembers(scheme);
  const portsOf = watchRequests(leader.peerUrl);
  // The delay makes the requests overlap, so that they cannot share the pooled connections.
  link.delay(100);
  const addresses = vi.spyOn(nameLookup, 'addresses').mockImplementation(lookUp);
  onTestFinished(() => addresses.mockRestore());
  const calls = Array.from({ length: 10 }, () => [
    follower.connection.call(leaseKeepAlive, { id }).then(({ ttl }) => ttl),
    follower.connection.call(leaseTimeToLive, { id }).then(({ grantedTtl }) => grantedTtl),
  ]);
  expect(new Set(await Promise.all(calls.flat()))).toEqual(new Set([600]));
  expect(new Set([...portsOf('/leases'), ...portsOf('/leases/internal')]).size).toBeGreaterThan(10);
});

it('lease requests wait while the follower has no connection to spare', async () => {
  const { link, leader, follower } = await twoMembers('http');
  const portsOf = watchRequests(leader.peerUrl);
  // The follower may then forward 45 calls at a time.
  const limit = vi.spyOn(limits, 'connectionsMax', 'get').mockReturnValue(100 as never);
  onTestFinished(() => limit.mockRestore());
  link.delay(50);
  const calls = Array.from({ length: 120 }, () => [
    follower.connection.call(leaseKeepAlive, { id }).then(({ ttl }) => ttl),
    follower.connection.call(leaseTimeToLive, { id }).then(({ grantedTtl }) => grantedTtl),
  ]);
  expect(new Set(await Promise.all(calls.flat()))).toEqual(new Set([600]));
  // A probe may take one of the connections, which is then replaced.
  const ports = new Set([...portsOf('/leases'), ...portsOf('/leases/internal')]);
  expect(ports.size).toBeLessThan(50);
});

it('the renewals of one stream of the JSON gateway overlap', async () => {
  const { link, leader, follower } = await twoMembers('http');
  const portsOf = watchRequests(leader.peerUrl);
  const ids = Array.from({ length: 20 }, (_, i) => i + 2);
  for (const one of ids)
    await leader.connection.call(leaseGrant, { id: BigInt(one) as LeaseId, ttl: 600 });
  link.delay(100);
  const body = ids.map((ID) => JSON.stringify({ ID })).join('\n');
  const response = await fetch(`${follower.url}/v3/lease/keepalive`, { method: 'POST', body });
  const lines = (await response.text()).trim().split('\n');
  expect(lines.map((line) => Number(JSON.parse(line).result.ID))).toEqual(ids);
  expect(new Set(portsOf('/leases')).size).toBeGreaterThan(10);
});

it('a renewal may take over four seconds if the election timeout is raised, also through grpc-proxy', async () => {
  const { link, follower } = await twoMembers('http', { electionTimeout: 5000 });
  await using proxy = await startProxy('grpc-proxy', `--endpoints=${follower.url}`);
  const connection = new Connection(proxy.url);
  onTestFinished(() => connection.close());
  link.delay(2100);
  expect(await connection.call(leaseKeepAlive, { id })).toMatchObject({ ttl: 600 });
}, 60_000);
