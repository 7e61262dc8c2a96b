// No method returns stale or forbidden keys. Each method of the proto descriptors meets a user who
// may read half of the range, a revoked permission and an isolated follower. It does so over
// each transport that serves it. `routes.test.ts` and `v2-access.test.ts` cover the other routes.
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { methodSchemas } from '../../src/codec/gen/methods.ts';
import type { MethodSchema } from '../../src/codec/schema.ts';
import type { Etcd, EtcdCluster } from '../../src/index.ts';
import { startCluster } from '../support/kit.ts';
import { poll } from '../support/until.ts';
import { type Outcome, type Send, TRANSPORTS, type Transport } from './call-transports.ts';

/** The proxy retries for a second of real time, in which manual time advances by many minutes. */
const TTL_SECONDS = 1_000_000;
const LEASE = '7';
/** With `LEASE`, the first key holds the lock and leads the election, so no call waits for them. */
const QUEUE = { name: btoa('e'), lease: LEASE };
const FIRST = { key: btoa(`e/${LEASE}`) };
const SECRET = { key: btoa('e/secret') };
const FOREIGN = { key: btoa('foreign') };
const WHOLE = { key: btoa('e/'), range_end: btoa('e0') };
const FIRST_HALF = { ...WHOLE, range_end: btoa('e/m') };
const SERIALIZABLE = { ...WHOLE, serializable: true };
const NEVER = [{ ...FIRST, target: 'VERSION', version: 0 }];
const DENIED = /permission denied/;

interface Read {
  readonly request: object;
  /** Whether a member answers from its own copy, as in etcd. */
  readonly mayBeStale: boolean;
}

const fresh = (request: object): Read => ({ request, mayBeStale: false });
const local = (request: object): Read => ({ request, mayBeStale: true });
const range = (request: object) => ({ request_range: request });

const RANGES = {
  'a range': fresh(WHOLE),
  'one key': fresh(SECRET),
  'a count': fresh({ ...WHOLE, count_only: true }),
  'a serializable range': local(SERIALIZABLE),
};

/** Each way in which a method can tell a user something about the second half of the range. */
const READS: Readonly<Record<string, Readonly<Record<string, Read>>>> = {
  'KV/Range': RANGES,
  'KV/RangeStream': RANGES,
  'KV/Put': { 'the previous pair': fresh({ ...SECRET, prev_kv: true }) },
  'KV/DeleteRange': { 'the previous pairs': fresh({ ...WHOLE, prev_kv: true }) },
  'KV/Txn': {
    'a range on success': fresh({ success: [range(FIRST), range(WHOLE)] }),
    'a range on failure': fresh({ compare: NEVER, failure: [range(WHOLE)] }),
    'a nested range': fresh({ success: [{ request_txn: { success: [range(WHOLE)] } }] }),
    'a range after a put': fresh({ success: [{ request_put: FIRST }, range(WHOLE)] }),
    'the previous pair of a put': fresh({
      success: [{ request_put: { ...SECRET, prev_kv: true } }],
    }),
    'the previous pairs of a delete': fresh({
      success: [{ request_delete_range: { ...WHOLE, prev_kv: true } }],
    }),
    'ranges of both kinds': fresh({ success: [range(SERIALIZABLE), range(WHOLE)] }),
    'a serializable range': local({ success: [range(SERIALIZABLE)] }),
    'only a comparison': local({ compare: [WHOLE] }),
  },
  'Watch/Watch': { 'a range': local({ create_request: WHOLE }) },
  'Lease/LeaseTimeToLive': { 'the attached keys': fresh({ ID: LEASE, keys: true }) },
  'Lease/LeaseLeases': { 'the leases of keys': local({}) },
  'Lock/Lock': { 'the queue': fresh(QUEUE) },
  'Election/Campaign': { 'the queue': fresh(QUEUE) },
  'Election/Leader': { 'the queue': fresh({ name: QUEUE.name }) },
  'Election/Observe': { 'the queue': fresh({ name: QUEUE.name }) },
  'Election/Proclaim': { 'a creation revision': fresh({ leader: { key: btoa('e/new') } }) },
  'Election/Resign': { 'a creation revision': fresh({ leader: SECRET }) },
  'Usage/KeySizes': { 'a range': fresh(WHOLE) },
};

/** The methods that read no keys, or only for root. */
const OTHERS = Object.entries({
  KV: 'Compact',
  Lease: 'LeaseGrant LeaseRevoke LeaseKeepAlive',
  Lock: 'Unlock',
  Cluster: 'MemberAdd MemberRemove MemberUpdate MemberList MemberPromote',
  Membership: 'MemberReplace',
  Maintenance: 'Alarm Status Defragment Hash HashKV Snapshot MoveLeader Downgrade',
  Auth: `AuthEnable AuthDisable AuthStatus Authenticate
    UserAdd UserGet UserList UserDelete UserChangePassword UserGrantRole UserRevokeRole
    RoleAdd RoleGet RoleList RoleDelete RoleGrantPermission RoleRevokePermission`,
  Health: 'Check List Watch',
}).flatMap(([service, names]) => names.split(/\s+/).map((name) => `${service}/${name}`));

const nameOf = ({ path }: MethodSchema): string => path.replace(/.*\./, '');
const schemaOf = (method: string): MethodSchema =>
  must(
    methodSchemas.find((one) => nameOf(one) === method),
    'the method exists',
  );
const reads = Object.entries(READS).flatMap(([method, ways]) =>
  Object.entries(ways).map(([way, read]) => ({ method, way, ...read })),
);

const others = OTHERS.map((method) => ({ method, request: {} }));

/** Each user has the role of the same name, and may write the whole range. */
const tokens = { root: '', whole: '', half: '', revoked: '' };
type User = keyof typeof tokens;

let cluster: EtcdCluster;
let follower: Etcd;
const senders = new Map<Transport, Send>();
const cleanups: (() => unknown)[] = [];

type TransportName = keyof typeof TRANSPORTS;

interface Call {
  readonly transport: Transport;
  readonly method: string;
  readonly request: object;
}

/** Calls the follower. The user `null` sends no token. */
function call(user: User | null, { transport, method, request }: Call): Promise<Outcome> {
  const send = must(senders.get(transport), 'the transport is open');
  return send(schemaOf(method), JSON.stringify(request), user === null ? '' : tokens[user]);
}

async function asRoot(method: string, request: object = {}): Promise<void> {
  expect(await call('root', { transport: TRANSPORTS.gRPC, method, request })).toMatchObject({
    error: '',
  });
}

function grant(name: string, permType: string, keys: object): Promise<void> {
  return asRoot('Auth/RoleGrantPermission', { name, perm: { permType, ...keys } });
}

async function resetKeys(): Promise<void> {
  await asRoot('KV/DeleteRange', WHOLE);
  for (const key of [FIRST, SECRET]) await asRoot('KV/Put', { ...key, lease: LEASE });
}

async function expectRefused(
  user: User | null,
  row: Call & { readonly over: string },
): Promise<void> {
  expect(await call(user, row), `${row.method} as ${user} over ${row.over}`).toEqual({
    error: expect.stringMatching(user === null ? /user name is empty/ : DENIED),
    text: expect.not.stringMatching('secret'),
  });
}

async function start(names: readonly TransportName[]): Promise<void> {
  cluster = await startCluster(3, {
    time: 'manual',
    bcryptCost: 4,
    authTokenTtl: TTL_SECONDS,
    behaveAs: 'etcd-node',
  });
  const leader = await cluster.leader();
  follower = cluster.member(leader.name === 'm1' ? 'm2' : 'm1');
  const url = must(follower.clientUrls[0], 'a URL');
  for (const transport of new Set([TRANSPORTS.gRPC, ...names.map((name) => TRANSPORTS[name])])) {
    senders.set(transport, await transport.open(url, (cleanup) => cleanups.push(cleanup)));
  }
  await asRoot('Lease/LeaseGrant', { ID: LEASE, TTL: TTL_SECONDS });
  await asRoot('Auth/RoleAdd', { name: 'writer' });
  await grant('writer', 'WRITE', WHOLE);
  const users = Object.keys(tokens) as User[];
  for (const name of users) {
    await asRoot('Auth/UserAdd', { name, password: name });
    await asRoot('Auth/RoleAdd', { name });
    for (const role of [name, 'writer']) await asRoot('Auth/UserGrantRole', { user: name, role });
  }
  await grant('whole', 'READ', WHOLE);
  await grant('half', 'READ', FIRST_HALF);
  await asRoot('Auth/AuthEnable');
  for (const name of users) {
    tokens[name] = (await follower.client.rpc.authenticate({ name, password: name })).token;
  }
}

/** Declares the tests for these transports. A test file calls it once. */
export function describeReads(names: readonly TransportName[]): void {
  /** Repeats each row for every transport that serves its method. */
  const overTransports = <Row extends { readonly method: string }>(rows: readonly Row[]) =>
    names
      .flatMap((over) => rows.map((row) => ({ ...row, over, transport: TRANSPORTS[over] })))
      .filter(({ method, transport }) => transport.serves(schemaOf(method)));

  beforeAll(() => start(names));
  afterAll(async () => {
    for (const cleanup of cleanups.reverse()) await cleanup();
    await cluster.close();
  });

  it("this file's tables classify every RPC method exactly once, as reading keys or not", () => {
    expect([...Object.keys(READS), ...OTHERS].sort()).toEqual(methodSchemas.map(nameOf).sort());
  });

  describe.each(overTransports(reads))('a $method call over $over that reads $way', (row) => {
    beforeEach(resetKeys);

    it('succeeds only for a user who may read the whole range, until that permission is revoked', async () => {
      await grant('revoked', 'READ', WHOLE);
      // The permitted call comes first, so that a proxy has its response in the cache.
      expect(await call('revoked', row)).toMatchObject({ error: '' });
      await expectRefused('half', row);
      await expectRefused(null, row);
      await asRoot('Auth/RoleRevokePermission', { role: 'revoked', ...WHOLE });
      await expectRefused('revoked', row);
    });
  });

  describe('a user without read permission', () => {
    beforeAll(resetKeys);

    it.each(overTransports(others))('gets no key from $method over $over', async (row) => {
      expect((await call('half', row)).text).not.toContain('secret');
    });
  });

  it.each([
    { method: 'KV/Put', request: FOREIGN },
    { method: 'KV/DeleteRange', request: FOREIGN },
    { method: 'KV/Txn', request: { success: [{ request_put: FOREIGN }] } },
    { method: 'Lock/Unlock', request: FOREIGN },
    { method: 'Auth/UserGrantRole', request: { user: 'whole', role: 'root' } },
  ])('$method is refused to a caller who may not make that change', async (write) => {
    for (const row of overTransports([write])) {
      await expectRefused('whole', row);
      await expectRefused(null, row);
    }
  });

  describe('an isolated follower', () => {
    const outcomes = new Map<object, Outcome>();
    const allReads = overTransports(reads);
    const allOthers = overTransports(others);

    // The calls share one wait for the request timeout.
    beforeAll(async () => {
      await resetKeys();
      const fault = cluster.isolate(follower.name);
      const rows = [...allReads, ...allOthers];
      for (const row of rows) {
        void call('whole', row).then((outcome) => outcomes.set(row, outcome));
      }
      await poll(
        () => outcomes.size === rows.length,
        30_000,
        () => cluster.advance('1s'),
      );
      return async () => {
        fault.clear();
        await cluster.leader();
      };
    });

    it.each(allReads.filter((row) => !row.mayBeStale))(
      'fails a linearizable $method call over $over that reads $way',
      (row) => {
        // A write gets the last error if it arrives after the follower has lost its leader.
        const error = expect.stringMatching(
          /request timed out|no leader|context deadline exceeded/,
        );
        expect(outcomes.get(row)).toEqual({ error, text: '' });
      },
    );

    it.each(allReads.filter((row) => row.mayBeStale))(
      'serves a $method call over $over that reads $way, because it allows stale data',
      (row) => {
        expect(outcomes.get(row)).toMatchObject({ error: '' });
      },
    );

    it.each(allOthers)('returns no key from $method over $over', (row) => {
      expect(outcomes.get(row)?.text).not.toContain('secret');
    });
  });
}
