// What the audit log records and omits, on a member with auth enabled.
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { startEtcd } from '../../../test/support/kit.ts';
import { post, postJson } from '../../../test/support/post.ts';
import { FakeCaller, FakeOutput } from '../../../test/support/services.ts';
import { quietBoundary } from '../../../test/support/unexpected.ts';
import { must } from '../../base/assert.ts';
import { Code, EtcdError, errors } from '../../base/errors.ts';
import { KV, Watch } from '../../codec/gen/methods.ts';
import type { Etcd } from '../../kit/embed/member.ts';
import { silentLog } from '../../log/log.ts';
import { audited } from './audit.ts';
import { openAuditFile } from './audit-file.ts';
import type { RpcGate } from './rpc-gate.ts';

interface Line {
  readonly user: string;
  readonly remote: string;
  readonly method: string;
  readonly code: string;
  readonly request?: Record<string, unknown>;
}

let folder = '';
let path = '';
let etcd: Etcd | null = null;
const member = (): Etcd => must(etcd, 'a member');

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'etcd-audit-'));
  path = join(folder, 'audit.log');
});

afterEach(async () => {
  await etcd?.close();
  etcd = null;
  rmSync(folder, { recursive: true, force: true });
});

function lines(): Line[] {
  const text = readFileSync(path, 'utf8').trim();
  return text.split('\n').map((line) => JSON.parse(line) as Line);
}

const base64 = (text: string): string => Buffer.from(text).toString('base64');

describe('the audit log', () => {
  it('records the user, keys and outcome, but no secrets', async () => {
    etcd = await startEtcd({ memory: true, extAuditLogPath: path, bcryptCost: 4 });
    await postJson(member(), 'auth/user/add', { name: 'root', password: 'hidden-password' });
    await postJson(member(), 'auth/user/grant', { user: 'root', role: 'root' });
    await postJson(member(), 'auth/enable', {});
    const name = 'root';
    const { token = '' } = await postJson(member(), 'auth/authenticate', {
      name,
      password: 'hidden-password',
    });
    const key = base64('key');
    await postJson(member(), 'kv/put', { key, value: base64('hidden-value') }, { token });
    const compare = [{ key, target: 'VALUE', value: base64('hidden-value') }];
    const success = [{ request_put: { key, value: base64('hidden-value') } }];
    await postJson(member(), 'kv/txn', { compare, success }, { token });
    await postJson(member(), 'kv/range', { key, range_end: base64('kez') });

    const [opened, ...told] = lines();
    expect(opened).toMatchObject({ event: 'opened', member: etcd.name });
    expect(told.map(({ user, method, code }) => `${user} ${method} ${code}`)).toEqual([
      ' /etcdserverpb.Auth/UserAdd OK',
      ' /etcdserverpb.Auth/UserGrantRole OK',
      ' /etcdserverpb.Auth/AuthEnable OK',
      ' /etcdserverpb.Auth/Authenticate OK',
      'root /etcdserverpb.KV/Put OK',
      'root /etcdserverpb.KV/Txn OK',
      ' /etcdserverpb.KV/Range INVALID_ARGUMENT',
    ]);
    expect(told[4]).toMatchObject({ request: { key } });
    expect(told[5]).toMatchObject({ request: { success: [{ request_put: { key } }] } });
    expect(told[6]).toMatchObject({ request: { key, range_end: base64('kez') } });
    for (const { remote } of told) expect(remote).toMatch(/^127\.0\.0\.1:\d+$/);
    const text = readFileSync(path, 'utf8');
    for (const secret of ['hidden-password', base64('hidden-value'), token]) {
      expect(text).not.toContain(secret);
    }
  });

  it('gives each request on a stream its own outcome, and records cancelled watches', async () => {
    etcd = await startEtcd({ memory: true, extAuditLogPath: path, bcryptCost: 4 });
    const [key, secret] = [base64('key'), base64('secret')];
    await postJson(member(), 'lease/grant', { ID: '7', TTL: '600' });
    await postJson(member(), 'kv/put', { key });
    await postJson(member(), 'kv/compaction', { revision: '2' });
    for (const name of ['root', 'app']) {
      await postJson(member(), 'auth/user/add', { name, password: name });
      await postJson(member(), 'auth/role/add', { name });
      await postJson(member(), 'auth/user/grant', { user: name, role: name });
    }
    await postJson(member(), 'auth/role/grant', { name: 'app', perm: { key } });
    await postJson(member(), 'auth/enable', {});
    const logIn = async (name: string) =>
      (await postJson(member(), 'auth/authenticate', { name, password: name }))['token'] ?? '';
    const stream = async (route: string, requests: object[]) =>
      post(member(), route, requests.map((request) => JSON.stringify(request)).join(''), {
        token: await logIn('app'),
      });
    const linesOf = (name: string) => lines().filter(({ method }) => method?.endsWith(name));

    await (await stream('lease/keepalive', [{ ID: '8' }, { ID: '7' }])).text();
    expect(linesOf('LeaseKeepAlive')).toMatchObject([
      { request: { ID: '8' }, code: 'NOT_FOUND' },
      { request: { ID: '7' }, code: 'OK' },
    ]);

    const creates = [
      { key: secret },
      { key, watch_id: '5' },
      { key, watch_id: '5' },
      { key, start_revision: '1' },
    ];
    const watches = await stream(
      'watch',
      creates.map((one) => ({ create_request: one })),
    );
    await expect.poll(() => linesOf('Watch')).toHaveLength(5);
    await postJson(
      member(),
      'auth/role/revoke',
      { role: 'app', key },
      { token: await logIn('root') },
    );
    await expect
      .poll(() => linesOf('Watch'))
      .toMatchObject([
        { user: 'app', request: { create_request: { key: secret } }, code: 'PERMISSION_DENIED' },
        { request: { create_request: { key } }, code: 'OK', watchId: 5 },
        { code: 'INVALID_ARGUMENT' },
        { code: 'OK', watchId: 0 },
        { code: 'OUT_OF_RANGE', watchId: 0 },
        { code: 'PERMISSION_DENIED', watchId: 5 },
      ]);
    await watches.body?.cancel();
  });

  it('fails startup if its file cannot be written', async () => {
    const options = { memory: true, extAuditLogPath: folder };
    await expect(startEtcd(options)).rejects.toThrow('EISDIR');
  });
});

describe('an audit log line', () => {
  const written: string[] = [];
  let pending: Promise<void> | null;
  let gate: RpcGate;
  let user: string;

  beforeEach(() => {
    written.length = 0;
    pending = null;
    user = 'me';
    const plain: RpcGate = {
      unary(_method, request) {
        if (request[0] === 1) throw errors.keyNotFound;
        return request;
      },
      stream: () => ({ message() {}, halfClose() {}, close() {} }),
      tick() {},
      close() {},
    };
    const file = { write: (line: string) => written.push(line), written: () => pending };
    gate = audited(plain, { file, nameOf: () => user, now: () => 0, boundary: quietBoundary() });
  });

  const put = { ...KV.Put, call: (request: Uint8Array) => request };

  it('is written before the response or error of the call is sent', async () => {
    let finish = (): void => undefined;
    pending = new Promise((resolve) => {
      finish = resolve;
    });
    const outcomes: unknown[] = [];
    const note = (outcome: unknown) => outcomes.push(outcome);
    const calls = [0, 1].map((byte) =>
      Promise.resolve(gate.unary(put, Uint8Array.of(byte), new FakeCaller())).then(note, note),
    );
    await new Promise((resolve) => setImmediate(resolve));
    expect(outcomes).toEqual([]);
    finish();
    await Promise.all(calls);
    expect(outcomes).toEqual([Uint8Array.of(0), errors.keyNotFound]);
  });

  it('omits the fields of a malformed or oversized request', () => {
    expect(() => gate.unary(put, Uint8Array.of(1), new FakeCaller())).toThrow();
    const key = Buffer.alloc(20_000, 'k');
    const long = Buffer.concat([Buffer.from([0x0a, 0xa0, 0x9c, 0x01]), key]);
    gate.unary(put, long, new FakeCaller());
    const [malformed = '', big = ''] = written;
    expect(JSON.parse(malformed)).toMatchObject({ malformed: true, code: 'INVALID_ARGUMENT' });
    expect(JSON.parse(big)).toEqual({
      time: '1970-01-01T00:00:00.000Z',
      user: 'me',
      remote: '',
      method: '/etcdserverpb.KV/Put',
      requestBytes: 20_004,
      code: 'OK',
    });
  });

  it('names the user even if the token becomes valid only after the stream has opened', () => {
    user = '';
    const watch = { ...Watch.Watch, open: () => expect.unreachable() };
    const input = gate.stream(watch, new FakeCaller(), new FakeOutput(() => null));
    user = 'late';
    input.message(Buffer.from('1a00', 'hex'));
    expect(JSON.parse(written.join())).toMatchObject({ user: 'late', code: 'OK' });
  });

  it('is written for each request on a stream, and for the error that ends it', () => {
    const open = () => ({ message() {}, halfClose() {}, close() {} });
    const watch = { ...Watch.Watch, open };
    const output = new FakeOutput(() => null);
    let seen = output as Parameters<RpcGate['stream']>[2];
    const inner = gate.stream(watch, new FakeCaller(), output);
    inner.message(Buffer.from('0a030a0161', 'hex'));
    expect(written).toEqual([]);
    inner.close();
    expect(written.map((line) => JSON.parse(line))).toMatchObject([
      { request: { create_request: { key: 'YQ==' } }, code: 'CANCELED' },
    ]);
    const ending: RpcGate = {
      unary: () => new Uint8Array(0),
      stream(_method, _caller, given) {
        seen = given;
        return { message() {}, halfClose() {}, close() {} };
      },
      tick() {},
      close() {},
    };
    audited(ending, {
      file: { write: (line) => written.push(line), written: () => null },
      nameOf: () => '',
      now: () => 0,
      boundary: quietBoundary(),
    }).stream(watch, new FakeCaller(), output);
    seen.end(new EtcdError(Code.UNAVAILABLE, 'gone'));
    expect(JSON.parse(written.at(-1) ?? '')).toMatchObject({ code: 'UNAVAILABLE' });
  });
});

it('no audit file is opened if the path is empty', () => {
  expect(openAuditFile('', 'me', silentLog())).toBe(null);
});
