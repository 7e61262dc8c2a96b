// No method returns stale or forbidden keys. Each method of the proto descriptors meets a user who
// may read half of the range, a revoked permission and an isolated follower.
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import type { Channel } from '../../src/client/runtime.ts';
import { systemRuntime } from '../../src/client/system-runtime.ts';
import { methodSchemas } from '../../src/codec/gen/methods.ts';
import { wireFromJson } from '../../src/codec/json.ts';
import type { MethodSchema } from '../../src/codec/schema.ts';
import { type Etcd, type EtcdCluster, startCluster } from '../../src/index.ts';

const LEASE = '7';
/** With `LEASE`, the first key holds the lock and leads the election, so no call waits for them. */
const QUEUE = { name: btoa('e'), lease: LEASE };
const FIRST = { key: btoa(`e/${LEASE}`) };
const SECRET = { key: btoa('e/secret') };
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
const reads = Object.entries(READS).flatMap(([method, ways]) =>
  Object.entries(ways).map(([way, read]) => ({ method, way, ...read })),
);

/** Each user has the role of the same name, and may write the whole range. */
const tokens = { root: '', whole: '', half: '', revoked: '' };
type User = keyof typeof tokens;

let cluster: EtcdCluster;
let follower: Etcd;
let channel: Channel;

/** `error` is empty after a success, and `text` has the bytes of the responses. */
interface Outcome {
  readonly error: string;
  readonly text: string;
}

/** Calls the follower without retries. An endless stream is left after its first response. */
function call(user: User, method: string, request: object = {}): Promise<Outcome> {
  const schema = must(
    methodSchemas.find((one) => nameOf(one) === method),
    'the method exists',
  );
  return new Promise((resolve) => {
    let text = '';
    const token = tokens[user];
    const stream = channel.stream(schema.path.slice(1), token === '' ? {} : { token }, {
      message(bytes) {
        text += Buffer.from(bytes).toString('latin1');
        if (schema.name !== 'Watch' && schema.name !== 'Observe') return;
        // A watch is refused in a response.
        resolve({ error: /rpc error.*/.exec(text)?.[0] ?? '', text });
        stream.cancel();
      },
      end: (error) => resolve({ error: error?.message ?? '', text }),
    });
    stream.send(wireFromJson(schema.request.type, Buffer.from(JSON.stringify(request))));
    stream.halfClose();
  });
}

async function asRoot(method: string, request?: object): Promise<void> {
  expect(await call('root', method, request)).toMatchObject({ error: '' });
}

function grant(name: string, permType: string, keys: object): Promise<void> {
  return asRoot('Auth/RoleGrantPermission', { name, perm: { permType, ...keys } });
}

async function resetKeys(): Promise<void> {
  await asRoot('KV/DeleteRange', WHOLE);
  for (const key of [FIRST, SECRET]) await asRoot('KV/Put', { ...key, lease: LEASE });
}

beforeAll(async () => {
  cluster = await startCluster(3, { time: 'manual', bcryptCost: 4 });
  const leader = await cluster.leader();
  follower = cluster.member(leader.name === 'm1' ? 'm2' : 'm1');
  channel = await systemRuntime.openChannel(must(follower.clientUrls[0], 'a URL'), {
    tls: undefined,
    keepAlive: { intervalMs: 60_000, timeoutMs: 60_000 },
    answerBytesMax: undefined,
  });
  await channel.connect();
  await asRoot('Lease/LeaseGrant', { ID: LEASE, TTL: 3600 });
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
});

afterAll(async () => {
  channel.close();
  await cluster.close();
});

it("this file's tables classify every RPC method exactly once, as reading keys or not", () => {
  expect([...Object.keys(READS), ...OTHERS].sort()).toEqual(methodSchemas.map(nameOf).sort());
});

describe.each(reads)('a $method call that reads $way', ({ method, request }) => {
  const refusal = {
    error: expect.stringMatching(DENIED),
    text: expect.not.stringMatching('secret'),
  };
  beforeEach(resetKeys);

  it('is denied to a user who may read only half of the range', async () => {
    expect(await call('half', method, request)).toEqual(refusal);
  });

  it("succeeds until the user's permission is revoked", async () => {
    await grant('revoked', 'READ', WHOLE);
    expect(await call('revoked', method, request)).toMatchObject({ error: '' });
    await asRoot('Auth/RoleRevokePermission', { role: 'revoked', ...WHOLE });
    expect(await call('revoked', method, request)).toEqual(refusal);
  });
});

describe('a user without read permission', () => {
  beforeAll(resetKeys);

  it.each(OTHERS)('gets no key from %s', async (method) => {
    for (const user of ['half', 'revoked'] as const) {
      expect((await call(user, method)).text).not.toContain('secret');
    }
  });
});

describe('an isolated follower', () => {
  const outcomes = new Map<object, Outcome>();
  const others = OTHERS.map((method) => ({ method, request: {} }));

  // The calls share one wait for the request timeout.
  beforeAll(async () => {
    await resetKeys();
    const fault = cluster.isolate(follower.name);
    const rows = [...reads, ...others];
    for (const row of rows) {
      void call('whole', row.method, row.request).then((outcome) => outcomes.set(row, outcome));
    }
    while (outcomes.size < rows.length) await cluster.advance('1s');
    return async () => {
      fault.clear();
      await cluster.leader();
    };
  });

  it.each(reads.filter((row) => !row.mayBeStale))(
    'fails a linearizable $method call that reads $way',
    (row) => {
      const error = expect.stringMatching(/request timed out|no leader/);
      expect(outcomes.get(row)).toEqual({ error, text: '' });
    },
  );

  it.each(reads.filter((row) => row.mayBeStale))(
    'serves a $method call that reads $way, because it allows stale data',
    (row) => {
      expect(outcomes.get(row)).toMatchObject({ error: '' });
    },
  );

  it.each(others)('returns no key from $method', (row) => {
    expect(outcomes.get(row)?.text).not.toContain('secret');
  });
});
