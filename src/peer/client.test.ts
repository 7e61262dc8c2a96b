// Tests the client and the server of the non-Raft peer endpoints, including the exact response
// bodies. Status codes and messages match etcd's.

import { createServer, request as httpRequest, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { startRelay } from '../../test/support/relay.ts';
import { CLUSTER, silentApi, TransportNode } from '../../test/support/transports.ts';
import { type EtcdError, errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { ClusterId, Key, LeaseId, MemberId } from '../base/types.ts';
import { systemClock } from '../platform/clock.ts';
import { type AroundRequest, PeerClient, parseMembers } from './client.ts';
import type { PeerApi } from './server.ts';

const ID = 14_814_482_222_513_300_965n as MemberId;
const LEASE = 0x7fff_ffff_ffff_fff1n as LeaseId;
const MEMBERS =
  `[{"id":${ID},"peerURLs":["http://127.0.0.1:2380"],"name":"a \\u003c b",` +
  `"clientURLs":["http://127.0.0.1:2379"]},` +
  `{"id":18446744073709551615,"peerURLs":["http://h:1","http://h:2"],"isLearner":true}]\n`;

let api: PeerApi;
let node: TransportNode;
let client: PeerClient;
const promoted: unknown[] = [];

function answering(over: Partial<PeerApi>): void {
  api = { ...silentApi, members: () => MEMBERS, ...over };
}

beforeAll(async () => {
  answering({});
  const current: PeerApi = {
    clusterId: CLUSTER,
    members: () => api.members(),
    version: () => api.version(),
    promote: (id, token) => api.promote(id, token),
    leaseKeepAlive: (id) => api.leaseKeepAlive(id),
    leaseTimeToLive: (id, keys) => api.leaseTimeToLive(id, keys),
    hashKv: (revision) => api.hashKv(revision),
    downgradeEnabled: () => api.downgradeEnabled(),
  };
  node = await TransportNode.start({ id: 0xa1n, api: current });
  client = new PeerClient({ clock: systemClock });
});

afterEach(() => {
  answering({});
  promoted.length = 0;
});

afterAll(async () => {
  client.close();
  await node.close();
});

const never = new AbortController().signal;

interface Answered {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
}

function ask(
  method: string,
  path: string,
  body: string | Uint8Array = '',
  headers: Readonly<Record<string, string>> = {},
): Promise<Answered> {
  return new Promise((resolve, reject) => {
    const length = { 'Content-Length': String(Buffer.byteLength(body)) };
    const options = { method, headers: { ...length, ...headers }, agent: false };
    const request = httpRequest(`${node.url}${path}`, options, (response) => {
      const pieces: Buffer[] = [];
      response.on('data', (piece: Buffer) => pieces.push(piece));
      response.on('end', () => {
        const { statusCode: status = 0, headers: answered } = response;
        resolve({ status, headers: answered, text: Buffer.concat(pieces).toString('latin1') });
      });
    });
    request.on('error', reject);
    request.end(body);
  });
}

describe('the /members peer API', () => {
  it('parses 64-bit member IDs exactly', async () => {
    const { clusterId, members } = await client.members(node.url, 1000);
    expect(clusterId).toBe(CLUSTER);
    expect(members).toEqual([
      {
        id: ID,
        name: 'a < b',
        peerUrls: ['http://127.0.0.1:2380'],
        clientUrls: ['http://127.0.0.1:2379'],
        isLearner: false,
      },
      {
        id: 0xffff_ffff_ffff_ffffn,
        name: '',
        peerUrls: ['http://h:1', 'http://h:2'],
        clientUrls: [],
        isLearner: true,
      },
    ]);
  });

  it('includes the cluster ID header', async () => {
    const { status, headers, text } = await ask('GET', '/members');
    expect([status, text]).toEqual([200, MEMBERS]);
    expect(headers).toMatchObject({
      'x-etcd-cluster-id': CLUSTER.toString(16),
      'content-type': 'application/json',
    });
  });

  it.each([
    ['POST', '/members', 405, 'Method Not Allowed\n'],
    ['GET', '/members/', 404, '404 page not found\n'],
    ['GET', '/members/x', 404, '404 page not found\n'],
    ['POST', '/version', 405, 'Method Not Allowed\n'],
  ])('rejects the unsupported request %s %s', async (method, path, status, text) => {
    expect(await ask(method, path)).toMatchObject({ status, text });
  });

  it.each(['null', '[]', '[{"id":1,"peerURLs":null,"unknown":{"a":[1,{}]}}]'])(
    'parses the member list %s',
    (text) => {
      expect(parseMembers(text).length).toBe(text.includes('id') ? 1 : 0);
    },
  );

  it.each([
    '',
    '{}',
    '[1]',
    '[{"id":-1}]',
    '[{"id":1.5}]',
    '[{"id":"1"}]',
    '[{"id":18446744073709551616}]',
    '[{"id":1,"peerURLs":"x"}]',
    '[{"id":1,"name":2}]',
    '[{"id":1}] x',
    '[{"id":1}',
  ])('rejects the malformed member list %s', (text) => {
    expect(() => parseMembers(text)).toThrow();
  });
});

describe('/version', () => {
  it('returns the server and cluster versions', async () => {
    const text = '{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}';
    answering({ version: () => text });
    const versions = { server: '3.4.23', cluster: '3.4.0', jointChanges: true };
    expect(await client.version(node.url, 1000)).toEqual(versions);
    const answered = await ask('GET', '/version');
    expect(answered).toMatchObject({ status: 200, text });
    expect(answered.headers['content-type']).toBe('application/json');
  });

  it('reports no joint consensus support for Go etcd', async () => {
    const etcd = createServer((_, response) => {
      response.end('{"etcdserver":"3.7.1","etcdcluster":"3.7.0","storage":"3.7.0"}');
    });
    await new Promise<void>((resolve) => etcd.listen(0, '127.0.0.1', resolve));
    const { port } = etcd.address() as AddressInfo;
    expect(await client.version(`http://127.0.0.1:${port}`, 1000)).toEqual({
      server: '3.7.1',
      cluster: '3.7.0',
      jointChanges: false,
    });
    etcd.closeAllConnections();
    await new Promise((resolve) => etcd.close(resolve));
  });

  it.each(['', 'null', '[]', '{}', '{"etcdserver":3}', '{"etcdserver":"3.4.0"}'])(
    'rejects the malformed response %s',
    async (text) => {
      answering({ version: () => text });
      await expect(client.version(node.url, 1000)).rejects.toThrow();
    },
  );
});

describe('learner promotion', () => {
  it('forwards the decimal member ID and the auth token', async () => {
    answering({
      promote: async (id, token) => {
        promoted.push([id, token]);
        return MEMBERS;
      },
    });
    const members = await client.promote(node.url, ID, 'token.1', never);
    expect(members.map(({ id }) => id)).toEqual([ID, 0xffff_ffff_ffff_ffffn]);
    await client.promote(node.url, ID, null, never);
    expect(promoted).toEqual([
      [ID, 'token.1'],
      [ID, null],
    ]);
  });

  it.each<[EtcdError, number, string]>([
    [errors.memberNotFound, 404, 'membership: ID not found\n'],
    [errors.memberNotLearner, 412, 'membership: can only promote a learner member\n'],
    [
      errors.learnerNotReady,
      412,
      'etcdserver: can only promote a learner member which is in sync with leader\n',
    ],
  ])('propagates %s', async (error, status, text) => {
    answering({ promote: () => Promise.reject(error) });
    await expect(client.promote(node.url, ID, null, never)).rejects.toBe(error);
    const answered = await ask('POST', `/members/promote/${ID}`);
    expect(answered).toMatchObject({ status, text });
    expect(answered.headers['x-etcd-cluster-id']).toBe(CLUSTER.toString(16));
  });

  it('reports other failures as an internal server error', async () => {
    answering({ promote: () => Promise.reject(errors.notLeader) });
    await expect(client.promote(node.url, ID, null, never)).rejects.toThrow(
      'member promote: unknown error({"message":"Internal Server Error"})',
    );
    const { status, text, headers } = await ask('POST', '/members/promote/1');
    expect([status, text]).toEqual([500, '{"message":"Internal Server Error"}']);
    expect(headers['content-type']).toBe('application/json');
  });

  it.each(['', 'x', '-1', '1x', '18446744073709551616', 'ff'])(
    'rejects the invalid member ID %j',
    async (id) => {
      expect(await ask('POST', `/members/promote/${id}`)).toMatchObject({
        status: 404,
        text: `member ${id} not found in cluster\n`,
      });
    },
  );

  it('allows only POST', async () => {
    const { status, headers } = await ask('GET', '/members/promote/1');
    expect([status, headers['allow']]).toEqual([405, 'POST']);
  });
});

describe('lease forwarding', () => {
  it('renews a lease', async () => {
    answering({ leaseKeepAlive: async (id) => (id === LEASE ? 60 : 0) });
    expect(await client.leaseKeepAlive(node.url, LEASE, never)).toBe(60);
    const { headers, text } = await ask('POST', '/leases', Buffer.from('0805', 'hex'));
    expect(headers['content-type']).toBe('application/protobuf');
    // The response holds only the ID. A zero TTL and the header are omitted.
    expect(Buffer.from(text, 'latin1').toString('hex')).toBe('1005');
  });

  it('gives up on a silent connection in time to renew the lease on another', async () => {
    const clock = new HandClock();
    const patient = new PeerClient({ clock });
    let requests = 0;
    answering({
      leaseKeepAlive: () => (++requests === 1 ? new Promise(() => {}) : Promise.resolve(60)),
    });
    let failure: unknown = null;
    patient.leaseKeepAlive(node.url, LEASE, never).catch((error: unknown) => {
      failure = error;
    });
    await expect.poll(() => requests).toBe(1);
    await clock.advance(3999);
    expect(failure).toBeNull();
    await clock.advance(1);
    expect(failure).toEqual(new Error('request timed out'));
    expect(await patient.leaseKeepAlive(node.url, LEASE, never)).toBe(60);
    patient.close();
  });

  it.each([
    ['a renewal', (at: PeerClient, url: string) => at.leaseKeepAlive(url, LEASE, never)],
    ['a TTL', (at: PeerClient, url: string) => at.leaseTimeToLive(url, LEASE, false, never)],
  ])(
    'requests %s on a new connection after all pooled connections have stopped responding',
    async (_, ask) => {
      const clock = new HandClock();
      const pooling = new PeerClient({ clock });
      onTestFinished(() => pooling.close());
      using relay = await startRelay(node.url);
      answering({
        version: () => '{"etcdserver":"3.7.0","etcdcluster":"3.7.0"}',
        leaseKeepAlive: async () => 60,
        leaseTimeToLive: async () => ({ ttl: 12, grantedTtl: 60, keys: [] }),
      });
      await Promise.all([1, 2, 3].map(() => pooling.version(relay.url, 1000)));
      await clock.settle();
      relay.freeze('/version');
      const first = ask(pooling, relay.url).catch(String);
      await clock.settle();
      await clock.advance(4000);
      expect(await first).toContain('request timed out');
      expect(await ask(pooling, relay.url)).toEqual(await ask(client, node.url));
    },
  );

  it.each([
    ['a renewal', 18_000, (at: PeerClient, url: string) => at.leaseKeepAlive(url, LEASE, never)],
    [
      'a TTL',
      18_000,
      (at: PeerClient, url: string) => at.leaseTimeToLive(url, LEASE, false, never),
    ],
    ['a version', 7500, (at: PeerClient, url: string) => at.version(url, 1000)],
  ])('with an election timeout of 15 s, waits for %s for %i ms', async (_, ms, ask) => {
    const clock = new HandClock();
    const tuned = new PeerClient({ clock, electionTimeoutMs: 15_000 });
    onTestFinished(() => tuned.close());
    using relay = await startRelay(node.url);
    relay.freeze();
    const failures: unknown[] = [];
    ask(tuned, relay.url).catch((error: unknown) => failures.push(error));
    await clock.advance(ms - 1);
    expect(failures).toEqual([]);
    await clock.advance(1);
    expect(failures).toEqual([new Error('request timed out')]);
  });

  it('returns the TTL, with or without keys', async () => {
    const keys = ['a' as Key, '\xff' as Key];
    const times = { ttl: 12, grantedTtl: 60, keys };
    answering({
      leaseTimeToLive: async (_, asked) => (asked ? times : { ...times, keys: [], ttl: -1 }),
    });
    expect(await client.leaseTimeToLive(node.url, LEASE, true, never)).toEqual(times);
    const without = { ttl: -1, grantedTtl: 60, keys: [] };
    expect(await client.leaseTimeToLive(node.url, LEASE, false, never)).toEqual(without);
  });

  it.each<[EtcdError, number, string, number]>([
    [errors.leaseNotFound, 404, 'lease not found\n', 404],
    [
      errors.timeoutWaitAppliedIndex,
      408,
      'waiting for node to catch up its applied index has timed out\n',
      408,
    ],
    [errors.notPrimaryLessor, 400, 'not a primary lessor\n', 500],
  ])('propagates %s', async (error, status, text, statusForTimes) => {
    const leaseKeepAlive = () => Promise.reject(error);
    answering({ leaseKeepAlive, leaseTimeToLive: leaseKeepAlive });
    const id = Buffer.from('0805', 'hex');
    expect(await ask('POST', '/leases', id)).toMatchObject({ status, text });
    const internal = Buffer.from('0a020805', 'hex');
    expect(await ask('POST', '/leases/internal', internal)).toMatchObject({
      status: statusForTimes,
      text,
    });
    const renewal = client.leaseKeepAlive(node.url, LEASE, never);
    const times = client.leaseTimeToLive(node.url, LEASE, true, never);
    if (error === errors.notPrimaryLessor) {
      await expect(renewal).rejects.toThrow('lease: unknown error(not a primary lessor\n)');
      await expect(times).rejects.toThrow('lease: unknown error(not a primary lessor\n)');
    } else {
      await expect(renewal).rejects.toBe(error);
      await expect(times).rejects.toBe(error);
    }
  });

  it.each(['/leases', '/leases/internal'])(
    'rejects a wrong method, a malformed body and an oversized body at %s',
    async (path) => {
      expect((await ask('GET', path)).status).toBe(405);
      expect(await ask('POST', path, Buffer.from('0aff', 'hex'))).toMatchObject({
        status: 400,
        text: 'error unmarshalling request\n',
      });
      const long = Buffer.alloc(limits.peerRequestBytesMax + 1);
      expect(await ask('POST', path, long)).toMatchObject({
        status: 413,
        text: 'request body too large\n',
      });
    },
  );

  it('renews a lease by ID, and disconnects on an empty TTL request', async () => {
    answering({ leaseKeepAlive: async () => 5 });
    expect(await client.leaseKeepAlive(node.url, 1n as LeaseId, never)).toBe(5);
    await expect(ask('POST', '/leases/internal', '')).rejects.toThrow();
  });
});

describe('peer HashKV', () => {
  const hashed = { header: null, hash: 77, compactRevision: 3, hashRevision: 9 };
  const header = { clusterId: CLUSTER, memberId: ID, revision: 12, raftTerm: 4 };

  it('returns the hash at a revision', async () => {
    const asked: number[] = [];
    answering({
      hashKv: async (revision) => {
        asked.push(revision);
        return { ...hashed, header };
      },
    });
    const answer = { revision: 12, hash: 77, compactRevision: 3, hashRevision: 9 };
    expect(await client.hashKv(node.url, 9, CLUSTER, 1000)).toEqual(answer);
    expect(await client.hashKv(node.url, 0, CLUSTER, 1000)).toEqual(answer);
    expect(asked).toEqual([9, 0]);
    const { text, headers } = await ask('GET', '/members/hashkv', '{"revision":9}');
    expect(text).toBe(
      '{"header":{"revision":12},"hash":77,"compact_revision":3,"hash_revision":9}',
    );
    expect(headers['x-etcd-cluster-id']).toBe(CLUSTER.toString(16));
  });

  it('omits zero fields', async () => {
    const none = { hash: 0, compactRevision: 0, hashRevision: 0 };
    answering({ hashKv: async () => ({ ...none, header: { ...header, revision: 1 } }) });
    const { text } = await ask('GET', '/members/hashkv', '{}');
    expect(text).toBe('{"header":{"revision":1}}');
    expect(await client.hashKv(node.url, 0, CLUSTER, 1000)).toEqual({ ...none, revision: 1 });
  });

  it.each<[EtcdError, string]>([
    [errors.compacted, 'mvcc: required revision has been compacted\n'],
    [errors.futureRev, 'mvcc: required revision is a future revision\n'],
  ])('propagates %s', async (error, text) => {
    answering({ hashKv: () => Promise.reject(error) });
    await expect(client.hashKv(node.url, 5, CLUSTER, 1000)).rejects.toBe(error);
    expect(await ask('GET', '/members/hashkv', '{}')).toMatchObject({ status: 400, text });
  });

  it('rejects a cluster ID mismatch', async () => {
    await expect(client.hashKv(node.url, 5, 1n as ClusterId, 1000)).rejects.toBe(
      errors.clusterIdMismatch,
    );
    const other = { 'X-Etcd-Cluster-ID': '1' };
    const answered = await ask('GET', '/members/hashkv', '{}', other);
    expect(answered).toMatchObject({ status: 412, text: 'cluster ID mismatch\n' });
    expect(answered.headers['x-etcd-cluster-id']).toBeUndefined();
  });

  it.each(['', 'x', '[]', '{"revision":"5"}', '{"revision":1.5}'])(
    'rejects the malformed request %j',
    async (body) => {
      expect(await ask('GET', '/members/hashkv', body)).toMatchObject({
        status: 400,
        text: 'error unmarshalling request\n',
      });
    },
  );
});

describe('/downgrade/enabled', () => {
  it('reports whether a downgrade is enabled', async () => {
    expect(await client.downgradeEnabled(node.url, 1000)).toBe(false);
    expect(await ask('GET', '/downgrade/enabled')).toMatchObject({ status: 200, text: 'false' });
    answering({ downgradeEnabled: async () => true });
    expect(await client.downgradeEnabled(node.url, 1000)).toBe(true);
  });

  it('fails without a leader', async () => {
    answering({ downgradeEnabled: () => Promise.reject(errors.timeout) });
    expect(await ask('GET', '/downgrade/enabled')).toMatchObject({
      status: 500,
      text: 'failed linearized read: etcdserver: request timed out\n',
    });
    await expect(client.downgradeEnabled(node.url, 1000)).rejects.toThrow('unexpected status 500');
  });
});

describe('a peer request', () => {
  it('waits if too many are forwarded, and other calls leave room for renewals', async () => {
    const sent: string[] = [];
    const around: AroundRequest = (_url, _send, { path }) => new Promise(() => sent.push(path));
    const limited = new PeerClient({ clock: systemClock, around, forwardsMax: () => 4 });
    const calls = [
      ...[1, 2].map(() => limited.leaseTimeToLive(node.url, LEASE, false, never)),
      limited.promote(node.url, ID, null, never),
      ...[1, 2, 3].map(() => limited.leaseKeepAlive(node.url, LEASE, never)),
    ];
    expect(await Promise.race([...calls, setImmediate('pending')])).toBe('pending');
    expect(sent).toEqual(['/leases/internal', '/leases/internal', '/leases', '/leases']);
  });

  it('times out without a response', async () => {
    answering({ downgradeEnabled: () => new Promise(() => {}) });
    const clock = new HandClock();
    const patient = new PeerClient({ clock });
    const asked = patient.downgradeEnabled(node.url, 700);
    const ended = expect(asked).rejects.toThrow('request timed out');
    await clock.advance(600);
    expect(clock.timerCount).toBe(1);
    await clock.advance(100);
    await ended;
    expect(clock.timerCount).toBe(0);
    patient.close();
  });

  it('is cancelled by its abort signal', async () => {
    answering({ leaseKeepAlive: () => new Promise(() => {}) });
    const stop = new AbortController();
    const asked = client.leaseKeepAlive(node.url, LEASE, stop.signal);
    const ended = expect(asked).rejects.toThrow('request was cancelled');
    stop.abort();
    await ended;
    await expect(client.leaseKeepAlive(node.url, LEASE, stop.signal)).rejects.toThrow();
  });

  it.each(['http://127.0.0.1:9', 'https://127.0.0.1:9', 'nowhere'])(
    'rejects for the unreachable or invalid URL %s',
    async (url) => {
      await expect(client.version(url, 1000)).rejects.toThrow();
    },
  );
});
