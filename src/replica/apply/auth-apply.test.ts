import { beforeEach, describe, expect, it } from 'vitest';
import { authOptions, type FakeAuth } from '../../../test/support/auth.ts';
import { LoneReplica } from '../../../test/support/lone-replica.ts';
import { putRequest } from '../../../test/support/put-request.ts';
import { errors } from '../../base/errors.ts';
import { EMPTY_KEY, type Key, keyFromText, type LeaseId } from '../../base/types.ts';
import { Type } from '../../codec/gen/authpb.ts';
import { type Compare, CompareResult, type RequestOp } from '../../codec/gen/etcdserverpb.ts';
import { readOptions } from '../../mvcc/range.ts';
import type { CommandOf, ProposalKind } from './entry.ts';

const k = keyFromText;
const LEASE = 0x1an as LeaseId;
const HASHED = Buffer.from('secret').toString('base64');

let options: FakeAuth;
let lone: LoneReplica;

const auth = () => lone.state.auth;
const as = (user: string) => ({ user, revision: auth().revision });
const propose = <C extends ProposalKind>(kind: C, value: CommandOf<C>, user = '') =>
  lone.whileRunning(lone.replica.propose(kind, value, user === '' ? undefined : as(user)));
const put = (key: string, user: string, more = {}) =>
  propose('put', putRequest(key, 'v', undefined, more), user);
const remove = (key: string, user: string, more: { rangeEnd?: Key; prevKv?: boolean } = {}) =>
  propose('deleteRange', { key: k(key), rangeEnd: EMPTY_KEY, prevKv: false, ...more }, user);
const get = (key: string, rangeEnd = EMPTY_KEY): RequestOp => ({
  request: {
    case: 'requestRange',
    value: { ...readOptions(k(key)), rangeEnd, serializable: false },
  },
});
const putOp = (key: string, more = {}): RequestOp => ({
  request: { case: 'requestPut', value: putRequest(key, 'v', undefined, more) },
});

/** Users r, w and rw have read, write and read-write permission on the range [k, l). */
beforeEach(async () => {
  options = authOptions();
  lone = await LoneReplica.start({ auth: options });
  const access = { r: Type.READ, w: Type.WRITE, rw: Type.READWRITE };
  for (const name of ['root', ...Object.keys(access)]) {
    await propose('authUserAdd', { name, password: '', options: null, hashedPassword: HASHED });
  }
  await propose('authUserGrantRole', { user: 'root', role: 'root' });
  for (const [name, permType] of Object.entries(access)) {
    await propose('authRoleAdd', { name });
    const perm = { permType, key: k('k'), rangeEnd: k('l') };
    await propose('authRoleGrantPermission', { name, perm });
    await propose('authUserGrantRole', { user: name, role: name });
  }
  await propose('authEnable', {});
});

describe('authorization at apply', () => {
  it('denies a write without permission and consumes no revision', async () => {
    const { store } = lone.state;
    await expect(put('k', '')).rejects.toBe(errors.userEmpty);
    await expect(put('k', 'r')).rejects.toBe(errors.permissionDenied);
    await expect(put('x', 'rw')).rejects.toBe(errors.permissionDenied);
    await expect(remove('k', 'r')).rejects.toBe(errors.permissionDenied);
    expect(store.revision).toBe(1);
    await put('k', 'w');
    await remove('k', 'w');
    expect(store.revision).toBe(3);
  });

  it('rejects a stale auth revision', async () => {
    const before = as('rw');
    await propose('authRoleAdd', { name: 'another' }, 'root');
    const late = lone.replica.propose('put', putRequest('k', 'v'), before);
    await expect(lone.whileRunning(late)).rejects.toBe(errors.authOldRevision);
  });

  it('requires read permission for prevKv', async () => {
    await expect(put('k', 'w', { prevKv: true })).rejects.toBe(errors.permissionDenied);
    await put('k', 'rw', { prevKv: true });
    await expect(remove('k', 'w', { prevKv: true })).rejects.toBe(errors.permissionDenied);
    const range = { rangeEnd: k('l'), prevKv: true };
    await expect(remove('k', 'rw', range)).resolves.toMatchObject({ deleted: 1 });
  });

  it('checks the compares and all branches of a transaction', async () => {
    const compare: Compare = {
      key: k('x'),
      rangeEnd: EMPTY_KEY,
      target: 0,
      result: CompareResult.EQUAL,
      targetUnion: null,
    };
    const txn = (success: RequestOp[], failure: RequestOp[] = [], compares: Compare[] = []) =>
      propose('txn', { compare: compares, success, failure }, 'rw');
    await txn([putOp('k'), get('k', k('l'))]);
    await expect(txn([putOp('k')], [putOp('x')])).rejects.toBe(errors.permissionDenied);
    await expect(txn([putOp('k')], [get('x')])).rejects.toBe(errors.permissionDenied);
    await expect(txn([putOp('k')], [], [compare])).rejects.toBe(errors.permissionDenied);
    const nested: RequestOp = {
      request: {
        case: 'requestTxn',
        value: { compare: [], success: [putOp('x')], failure: [] },
      },
    };
    await expect(txn([putOp('k'), nested])).rejects.toBe(errors.permissionDenied);
    expect(lone.state.store.revision).toBe(2);
  });

  it('requires write permission on all keys attached to a lease', async () => {
    await propose('leaseGrant', { id: LEASE, ttl: 60 }, 'rw');
    await put('k', 'rw', { lease: LEASE });
    await put('x', 'root', { lease: LEASE });
    await expect(put('k2', 'rw', { lease: LEASE })).rejects.toBe(errors.permissionDenied);
    await expect(propose('leaseRevoke', { id: LEASE }, 'rw')).rejects.toBe(errors.permissionDenied);
    await remove('x', 'root');
    await put('k2', 'w', { lease: LEASE });
    await propose('leaseRevoke', { id: LEASE }, 'w');
    expect(lone.state.store.get(k('k'))).toBeNull();
  });

  it('allows lease expiry regardless of the attached keys', async () => {
    await propose('leaseGrant', { id: LEASE, ttl: 2 }, 'rw');
    await put('k', 'rw', { lease: LEASE });
    await lone.clock.advance(5000);
    expect(lone.state.store.get(k('k'))).toBeNull();
  });
});

describe('the auth state machine', () => {
  it("requires admin permission for user and role requests, except to get one's own user and roles", async () => {
    await expect(propose('authUserList', {}, 'rw')).rejects.toBe(errors.permissionDenied);
    await expect(propose('authUserList', {})).rejects.toBe(errors.userEmpty);
    await expect(propose('authUserList', {}, 'root')).resolves.toEqual({
      names: ['r', 'root', 'rw', 'w'],
    });
    await expect(propose('authUserGet', { name: 'rw' }, 'rw')).resolves.toEqual({ roles: ['rw'] });
    await expect(propose('authUserGet', { name: 'r' }, 'rw')).rejects.toBe(errors.permissionDenied);
    await expect(propose('authRoleGet', { role: 'rw' }, 'rw')).resolves.toEqual({
      permissions: [{ permType: Type.READWRITE, key: 'k', rangeEnd: 'l' }],
    });
    await expect(propose('authRoleGet', { role: 'r' }, 'rw')).rejects.toBe(errors.permissionDenied);
    await expect(propose('authRoleAdd', { name: 'x' }, 'rw')).rejects.toBe(errors.permissionDenied);
    await expect(propose('authDisable', {}, 'rw')).rejects.toBe(errors.permissionDenied);
    await expect(propose('authStatus', {})).resolves.toMatchObject({ enabled: true });
  });

  it('reports full access for the root role', async () => {
    await propose('authRoleAdd', { name: 'root' }, 'root');
    const perm = { permType: Type.READ, key: k('a'), rangeEnd: EMPTY_KEY };
    await propose('authRoleGrantPermission', { name: 'root', perm }, 'root');
    await expect(propose('authRoleGet', { role: 'root' }, 'root')).resolves.toEqual({
      permissions: [{ permType: Type.READWRITE, key: '', rangeEnd: '\x00' }],
    });
  });

  it('issues simple tokens that end in the previous applied index', async () => {
    const before = lone.replica.applied;
    const value = { name: 'rw', password: '', simpleToken: 'letters' };
    await expect(propose('authenticate', value)).resolves.toEqual({ token: `letters.${before}` });
  });

  it("issues simple tokens in etcd 3.4's form at cluster version 3.4, and accepts both forms", async () => {
    await propose('clusterVersionSet', { ver: '3.4.0' });
    const forms = [0, 1].map((offset) => `letters.${lone.replica.applied + offset}`);
    const value = { name: 'rw', password: '', simpleToken: 'letters' };
    await expect(propose('authenticate', value)).resolves.toEqual({ token: forms[1] });
    expect(forms.map((token) => options.tokens.info(token, 0)?.user)).toEqual(['rw', 'rw']);
  });

  it('keeps users and roles across a restart', async () => {
    const { revision } = auth();
    await lone.restart();
    expect([auth().enabled, auth().revision]).toEqual([true, revision]);
    await expect(put('k', 'rw')).resolves.toMatchObject({ revision: 2 });
  });
});
