// The settings with which a member forms or finds its cluster.
import { Resolver } from 'node:dns/promises';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { expect, vi } from 'vitest';
import type { EtcdOptions } from '../../../src/index.ts';
import { nameLookup } from '../../../src/platform/name-lookup.ts';
import { HandClock } from '../../support/hand-clock.ts';
import { startEtcd } from '../../support/kit.ts';
import { freeUrl } from '../../support/member-flags.ts';
import { mustPost, type Target } from '../../support/post.ts';
import { poll, until } from '../../support/until.ts';
import {
  effect,
  mediumEffect,
  noEffect,
  type Observer,
  realTimeEffect,
  type Table,
  testedIn,
} from './entry.ts';
import { launch, newDirectory, onMember, starts } from './members.ts';
import { frameCounter, listening, PING, SETTINGS, SETTINGS_ACK } from './sockets.ts';

const first = await freeUrl();
const second = await freeUrl();
const LOGIN = { discoveryUser: 'root', discoveryPassword: 'root' };
const DENIED = expect.stringContaining('authentication failed');
const NO_RECORDS = expect.stringContaining('error querying DNS SRV records');

const membersOf = async (etcd: Target) => (await mustPost(etcd, 'cluster/member/list')).members;
const listed = (field: string) => onMember(async (etcd) => (await membersOf(etcd))[0][field]);

function fileWith(text: string): string {
  const path = join(newDirectory(), 'file');
  writeFileSync(path, text);
  return path;
}

/** Observes the peer URLs that the member `a` knows, once every listed member has started. */
const formsCluster: Observer = async (setting) => {
  await using a = await launch({ name: 'a', listenPeerUrls: [first], ...setting });
  await using b = await launch({ name: 'b', listenPeerUrls: [second], ...setting });
  await Promise.all([a.outcome, b.outcome]);
  const members = (await (await fetch(`${first}/members`)).json()) as { peerURLs: string[] }[];
  return members.flatMap(({ peerURLs }) => peerURLs).sort();
};

/** Observes a start with a discovery service at `first` that knows only the token `known`. */
const discovers: Observer = async (setting) => {
  const seed = { '/_etcd/registry/known/_config/size': '1' };
  await using service = await startEtcd({ seed, auth: true, listenClientUrls: [first] });
  const discovery = { discoveryEndpoints: service.clientUrls, discoveryToken: 'known', ...LOGIN };
  return await starts(discovery)(setting);
};

/** Observes after how many seconds a member logs that a silent discovery service has failed. */
function patience(options: EtcdOptions = {}): Observer {
  return async (setting) => {
    using service = await listening(createServer());
    const clock = new HandClock();
    const discovery = { discoveryEndpoints: [service.address], discoveryToken: 'token' };
    await using member = await launch({ ...discovery, ...options, ...setting }, clock);
    await until('a connection', () => service.sockets[0]);
    while (clock.monotonic() < 10_000 && !member.problems.join().includes('failed')) {
      await clock.advance(1000);
    }
    return clock.monotonic() / 1000;
  };
}

/** Observes the connection to a silent discovery service. Pings are at least 10 s apart. */
const afterTwentySilentSeconds: Observer = async (setting) => {
  using service = await listening(createServer());
  await using _member = await launch({
    discoveryEndpoints: [service.address],
    discoveryToken: 'token',
    discoveryRequestTimeout: 60_000,
    discoveryKeepaliveTimeout: 60_000,
    ...setting,
  });
  const socket = await until('a connection', () => service.sockets[0]);
  const count = frameCounter(socket);
  await until("the client's settings", () => socket.bytesRead > 0);
  socket.write(SETTINGS + SETTINGS_ACK, 'hex');
  if (await poll(() => socket.closed, 20_000)) return 'closed';
  return count(PING) > 0 ? 'pinged' : 'left alone';
};

/** Observes a start while DNS has one SRV record, for the suffix `blue` in `known.test`. */
const looksUpRecords: Observer = async (setting) => {
  const record = { name: 'a.test', port: Number(new URL(first).port), priority: 0, weight: 0 };
  const srv = vi.spyOn(Resolver.prototype, 'resolveSrv').mockImplementation(async (name) => {
    if (name === '_etcd-server-blue._tcp.known.test') return [record];
    throw new Error('no such host');
  });
  const hosts = vi.spyOn(nameLookup, 'addresses').mockResolvedValue(['127.0.0.1']);
  const options = { listenPeerUrls: [first], discoverySrv: 'known.test', discoverySrvName: 'blue' };
  const outcome = await starts(options)(setting);
  srv.mockRestore();
  hosts.mockRestore();
  return outcome;
};

export const bootstrapSettings = {
  name: effect(listed('name'), ['a', 'a'], ['b', 'b']),
  'advertise-client-urls': effect(listed('clientURLs'), [[first], [first]], [[second], [second]]),
  'initial-advertise-peer-urls': effect(
    listed('peerURLs'),
    [[first], [first]],
    [[second], [second]],
  ),
  'initial-cluster': mediumEffect(
    formsCluster,
    [`a=${first}`, [first]],
    [`a=${first},b=${second}`, [first, second].sort()],
  ),
  'initial-cluster-state': effect(
    starts(),
    ['new', 'ok'],
    ['existing', expect.stringContaining('cannot fetch cluster info')],
  ),
  'initial-cluster-token': effect(
    async (setting) => {
      const idWith = onMember((etcd) => etcd.clusterId, { listenPeerUrls: [first] });
      return (await idWith(setting)) === (await idWith({ initialClusterToken: 'same' }));
    },
    ['same', true],
    ['other', false],
  ),
  'force-new-cluster': mediumEffect(
    async (setting) => {
      const options = { dataDir: newDirectory(), listenPeerUrls: [first], unsafeNoFsync: true };
      await using before = await startEtcd(options);
      await mustPost(before, 'cluster/member/add', { peerURLs: [second], isLearner: true });
      await before.close();
      await using after = await startEtcd({ ...options, ...setting });
      return (await membersOf(after)).length;
    },
    [false, 2],
    [true, 1],
  ),

  'discovery-endpoints': mediumEffect(
    async (setting) => {
      await using _emptyService = await startEtcd({ listenClientUrls: [second] });
      return await discovers(setting);
    },
    [[first], 'ok'],
    [[second], expect.stringContaining('size key not found')],
  ),
  'discovery-token': mediumEffect(
    discovers,
    ['known', 'ok'],
    ['other', expect.stringContaining('size key not found')],
  ),
  'discovery-user': mediumEffect(discovers, ['root', 'ok'], ['other', DENIED]),
  'discovery-password': mediumEffect(discovers, ['root', 'ok'], ['wrong', DENIED]),
  'discovery-dial-timeout': mediumEffect(patience(LOGIN), ['3s', 3], ['7s', 7]),
  'discovery-request-timeout': mediumEffect(patience(), ['3s', 3], ['7s', 7]),
  'discovery-keepalive-time': realTimeEffect(
    afterTwentySilentSeconds,
    ['10s', 'pinged'],
    ['1m', 'left alone'],
  ),
  'discovery-keepalive-timeout': realTimeEffect(
    afterTwentySilentSeconds,
    ['1s', 'closed'],
    ['1m', 'pinged'],
  ),
  'discovery-fallback': noEffect('The only alternative to "exit" was the v2 proxy, which is gone.'),
  'discovery-srv': effect(looksUpRecords, ['known.test', 'ok'], ['other.test', NO_RECORDS]),
  'discovery-srv-name': effect(looksUpRecords, ['blue', 'ok'], ['green', NO_RECORDS]),

  'ext-join': testedIn(
    'test/kit/embed-join.test.ts',
    'a member joins with extJoin and serves reads and writes (time: %s, behaveAs: %s)',
  ),
  'ext-join-may-found': testedIn(
    'test/cluster/sim/operated/bootstrap-agreement.medium.test.ts',
    'while an initial member %s, or is down',
  ),
  'ext-join-user-file': mediumEffect(
    async (setting) => {
      await using cluster = await startEtcd({ name: 'initial', auth: true, time: 'manual' });
      return await starts({ extJoin: cluster.clientUrls, time: 'manual' })(setting);
    },
    [fileWith('\ufeffroot:root \r\n  \r\n'), 'ok'],
    [fileWith('root:wrong\n'), DENIED],
  ),
} satisfies Partial<Table>;
