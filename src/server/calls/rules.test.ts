// The access rule of every method with auth enabled, over gRPC and the JSON gateway, on a full
// member. The audit log must agree with the responses.
import { readFileSync } from 'node:fs';
import { type ClientHttp2Session, connect } from 'node:http2';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { scratch } from '../../../test/storage/rows.ts';
import { startEtcd } from '../../../test/support/kit.ts';
import { post } from '../../../test/support/post.ts';
import { codeName } from '../../client/errors.ts';
import { KV, methodSchemas } from '../../codec/gen/methods.ts';
import { wireFromJson } from '../../codec/json.ts';
import type { MethodSchema } from '../../codec/schema.ts';
import type { Etcd } from '../../kit/embed/member.ts';
import { WATCH } from '../services/watch.ts';

const KEY = Buffer.from('k').toString('base64');
const LEASE = '7';
const LEADER = { name: KEY, key: KEY, rev: '2', lease: LEASE };

/** Requests that would succeed without auth. Other methods use `{}`. */
const REQUESTS: Readonly<Record<string, object>> = {
  Range: { key: KEY },
  RangeStream: { key: KEY },
  KeySizes: { key: KEY },
  Put: { key: KEY },
  DeleteRange: { key: KEY },
  Txn: { success: [{ request_put: { key: KEY } }] },
  Watch: { create_request: { key: KEY } },
  LeaseGrant: { TTL: '60' },
  LeaseRevoke: { ID: LEASE },
  LeaseKeepAlive: { ID: LEASE },
  LeaseTimeToLive: { ID: LEASE, keys: true },
  MemberAdd: { peerURLs: ['http://127.0.0.1:1'] },
  UserGet: { name: 'user' },
  RoleGet: { role: 'role' },
  Lock: { name: KEY },
  Unlock: { key: KEY },
  Campaign: { name: KEY, value: KEY },
  Proclaim: { leader: LEADER, value: KEY },
  Leader: { name: KEY },
  Observe: { name: KEY },
  Resign: { leader: LEADER },
};
const REFUSAL = /user name is empty|permission denied/;

const AUDIT = join(await scratch(afterAll), 'audit.log');
let etcd: Etcd;
let session: ClientHttp2Session;
const tokens = { nobody: '', user: '', root: '' };
type Who = keyof typeof tokens;

beforeAll(async () => {
  etcd = await startEtcd({ memory: true, bcryptCost: 4, extAuditLogPath: AUDIT });
  session = connect(etcd.clientUrls[0] ?? '');
  await responseStart('/v3/lease/grant', { TTL: '600', ID: LEASE });
  await responseStart('/v3/kv/put', { key: KEY, lease: LEASE });
  for (const name of ['user', 'root']) {
    await responseStart('/v3/auth/user/add', { name, password: name });
    await responseStart('/v3/auth/role/add', { name: name === 'root' ? name : 'role' });
    await responseStart('/v3/auth/user/grant', {
      user: name,
      role: name === 'root' ? name : 'role',
    });
  }
  await responseStart('/v3/auth/enable', {});
  for (const name of ['user', 'root'] as const) {
    tokens[name] = (await etcd.client.rpc.authenticate({ name, password: name })).token;
  }
});

afterAll(async () => {
  session.destroy();
  await etcd.close();
});

/** Returns the start of the response, without waiting for a stream to end. */
async function responseStart(path: string, request: object, who: Who = 'nobody'): Promise<string> {
  const aborted = new AbortController();
  const options = { token: tokens[who], signal: aborted.signal };
  const answer = await post(etcd, path.replace('/v3/', ''), request, options);
  let text = '';
  for await (const chunk of answer.body ?? []) {
    text += Buffer.from(chunk).toString();
    if (who === 'root' || !text.includes('"created":true') || text.includes('"canceled":true'))
      break;
  }
  aborted.abort();
  return text;
}

/** Returns the bytes of the first responses and the status message. */
function call({ path, request }: MethodSchema, body: object, who: Who): Promise<string> {
  return new Promise((resolve, reject) => {
    const message = wireFromJson(request.type, Buffer.from(JSON.stringify(body)));
    const head = Buffer.alloc(5);
    head.writeUInt32BE(message.length, 1);
    const stream = session.request({
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      te: 'trailers',
      ...(tokens[who] === '' ? {} : { token: tokens[who] }),
    });
    let seen = '';
    const note = (headers: object): void => {
      const status = Number(Object(headers)['grpc-status'] ?? 0);
      if (status > 0) seen += `"code":${status},`;
      seen += decodeURIComponent(String(Object(headers)['grpc-message'] ?? ''));
    };
    stream.on('response', note).on('trailers', note).on('error', reject);
    stream.on('close', () => resolve(seen));
    stream.on('data', (chunk: Buffer) => {
      seen += chunk.toString('latin1');
      stream.close();
    });
    stream.end(Buffer.concat([head, message]));
  });
}

/** Returns the response over gRPC, and over the gateway if the method has a route. */
async function ask(row: MethodSchema, who: Who, more = {}): Promise<readonly string[]> {
  const body = { ...REQUESTS[row.name], ...more };
  const before = readFileSync(AUDIT).length;
  const heard = [await call(row, body, who)];
  for (const path of row.post) heard.push(await responseStart(path, body, who));
  const lines = readFileSync(AUDIT).toString('utf8', before).trim().split('\n');
  // AuthDisable has succeeded by the second call.
  const user =
    who === 'nobody' ? '' : expect.toBeOneOf(row.name === 'AuthDisable' ? [who, ''] : [who]);
  expect(lines.map((line) => JSON.parse(line))).toMatchObject(
    heard.map((text) => ({ method: row.path, user, ...outcomeIn(text) })),
  );
  return heard;
}

function outcomeIn(heard: string): object {
  const [, status] = /code": ?(\d+)/.exec(heard) ?? [];
  // A watch is refused in a response.
  const [, name = 'OK'] = /rpc error: code = (\w+)/.exec(heard) ?? [];
  const code = status
    ? codeName(Number(status))
    : name.replace(/([a-z])([A-Z])/g, '$1_$2').toUpperCase();
  const [refusal] = REFUSAL.exec(heard) ?? [];
  return refusal === undefined ? { code } : { code, error: expect.stringContaining(refusal) };
}

it('the method table has all 49 methods of etcd', () => {
  expect(methodSchemas.filter(({ service }) => /^(etcdserver|v3)/.test(service))).toHaveLength(49);
});

describe.each(methodSchemas)('the RPC $path', (row) => {
  it('enforces its access rule', async () => {
    for (const heard of await ask(row, 'nobody')) {
      if (row.callers === 'ANYBODY') expect(heard).not.toMatch(REFUSAL);
      else expect(heard).toMatch(REFUSAL);
    }
    for (const heard of await ask(row, 'user')) {
      if (row.callers === 'ROOT' || row.callers === 'KEYS') expect(heard).toMatch(REFUSAL);
      else expect(heard).not.toMatch(REFUSAL);
    }
  });
});

describe('when its access rule is missing,', () => {
  // The Watch service has its own copy of the method entry.
  const rows: readonly MethodSchema[] = [...methodSchemas, WATCH.Watch];
  const rules = rows.map(({ callers }) => callers);

  beforeAll(async () => {
    expect((await ask(KV.Put, 'root')).join('')).not.toMatch(REFUSAL);
    for (const row of rows) Object.assign(row, { callers: 'NOBODY' });
  });
  afterAll(() => {
    rows.forEach((row, i) => void Object.assign(row, { callers: rules[i] }));
  });

  it.each(methodSchemas)('$path refuses even root', async (row) => {
    for (const heard of await ask(row, 'root')) expect(heard).toMatch(/permission denied/);
  });
});

describe('the root user', () => {
  const isLast = ({ name }: MethodSchema) => Number(name === 'AuthDisable');
  // Lease 7 is revoked on the way. No call may wait for a lock or cost the quorum.
  const more: Readonly<Record<string, object>> = {
    LeaseKeepAlive: { ID: '8' },
    UserAdd: { name: 'new', password: 'new' },
    Lock: { lease: '8' },
    Campaign: { lease: '8' },
    MemberAdd: { isLearner: true },
  };
  beforeAll(() => responseStart('/v3/lease/grant', { TTL: '600', ID: '8' }, 'root'));

  it.each(methodSchemas.toSorted((a, b) => isLast(a) - isLast(b)))(
    'may call $path',
    async (row) => {
      for (const heard of await ask(row, 'root', more[row.name]))
        expect(heard).not.toMatch(REFUSAL);
    },
  );
});
