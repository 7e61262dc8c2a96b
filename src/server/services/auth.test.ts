import { beforeEach, describe, expect, it, vi } from 'vitest';
import { putRequest } from '../../../test/support/put-request.ts';
import { FakeCaller, type Services, startServices } from '../../../test/support/services.ts';
import { Code, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { keyFromText, type LeaseId, type MemberId } from '../../base/types.ts';
import { addition } from '../../cluster/member-changes.ts';
import { Type } from '../../codec/gen/authpb.ts';
import {
  decodeCompactionResponse,
  decodeWatchResponse,
  encodeCompactionRequest,
  encodeWatchRequest,
  type WatchCreateRequest,
} from '../../codec/gen/etcdserverpb.ts';
import { decodeLockResponse, encodeLockRequest } from '../../codec/gen/v3lockpb.ts';
import { readOptions } from '../../mvcc/range.ts';

const k = keyFromText;
const LEASE = 7n as LeaseId;

let services: Services;

const run = <T>(promise: T | Promise<T>): Promise<T> => services.run(promise);
const addUser = (name: string, password: string, caller?: FakeCaller) =>
  run(services.auth.userAdd({ name, password, options: null, hashedPassword: '' }, caller));

async function login(name: string, password: string): Promise<FakeCaller> {
  const { token } = await run(services.auth.authenticate({ name, password }));
  const caller = new FakeCaller();
  caller.headers.set('token', token);
  return caller;
}

const range = (key: string, caller?: FakeCaller, serializable = false) =>
  run(services.kv.range({ ...readOptions(k(key)), serializable }, caller));
const put = (key: string, caller?: FakeCaller, lease?: LeaseId) =>
  run(services.kv.put(putRequest(key, 'v', lease), caller));

/** With authentication on, and a user who may do everything with keys from k to l. */
async function withUsers(options?: Parameters<typeof startServices>[0]): Promise<Services> {
  services = await startServices(options);
  const { auth } = services;
  await addUser('root', 'secret');
  await addUser('u', 'pass');
  await run(auth.userGrantRole({ user: 'root', role: 'root' }));
  await run(auth.roleAdd({ name: 'r' }));
  const perm = { permType: Type.READWRITE, key: k('k'), rangeEnd: k('l') };
  await run(auth.roleGrantPermission({ name: 'r', perm }));
  await run(auth.userGrantRole({ user: 'u', role: 'r' }));
  await run(auth.authEnable({}));
  return services;
}

beforeEach(async () => {
  await withUsers();
});

describe('logging in', () => {
  it('needs the password, and reveals no user names through errors or timing', async () => {
    await expect(login('u', 'wrong')).rejects.toBe(errors.authFailed);
    await expect(login('nobody', 'pass')).rejects.toBe(errors.authFailed);
    const { passwords } = services;
    expect(passwords.compared).toEqual(['hash of pass', null]);
    const options = { noPassword: true };
    const root = await login('root', 'secret');
    await run(
      services.auth.userAdd({ name: 'cn', password: 'x', options, hashedPassword: '' }, root),
    );
    await expect(login('cn', 'x')).rejects.toBe(errors.noPasswordUser);
    await run(services.auth.authDisable({}, root));
    await expect(login('u', 'pass')).rejects.toBe(errors.authNotEnabled);
  });

  it('is retried if the auth revision changes during the password check', async () => {
    const { passwords, replica } = services;
    const hashedPassword = Buffer.from('hash of other').toString('base64');
    passwords.meanwhile = async () => {
      passwords.meanwhile = async () => {};
      const change = { name: 'u', password: '', hashedPassword };
      await replica.propose('authUserChangePassword', change, { user: 'root', revision: 1 });
    };
    await expect(login('u', 'pass')).rejects.toBe(errors.authFailed);
    expect(passwords.compared).toEqual(['hash of pass', 'hash of other']);
    await expect(range('k', await login('u', 'other'))).resolves.toMatchObject({ count: 0 });
  });

  it('gives a token that a password change or user deletion invalidates', async () => {
    const u = await login('u', 'pass');
    const root = await login('root', 'secret');
    const { auth } = services;
    await run(auth.userChangePassword({ name: 'u', password: 'new', hashedPassword: '' }, root));
    await expect(range('k', u)).rejects.toBe(errors.invalidAuthToken);
    const again = await login('u', 'new');
    await run(auth.userDelete({ name: 'u' }, root));
    await expect(range('k', again)).rejects.toBe(errors.invalidAuthToken);
  });
});

describe('the empty password', () => {
  async function withEmptyPassword(options?: Parameters<typeof withUsers>[0]) {
    await withUsers(options);
    await addUser('empty', '', await login('root', 'secret'));
  }

  it('admits nobody, although it is the stored one', async () => {
    await withEmptyPassword();
    await expect(login('empty', '')).rejects.toBe(errors.authFailed);
  });

  it('admits its user if the member behaves as 3.7', async () => {
    await withEmptyPassword({ settings: { extBehaveAs: '3.7' } });
    await expect(login('empty', '')).resolves.toBeInstanceOf(FakeCaller);
  });
});

describe('an entry that sets a password', () => {
  async function proposedPasswords(needsEtcd34Entries: boolean | null) {
    services = await startServices({ needsEtcd34Entries });
    const propose = vi.spyOn(services.replica, 'propose');
    await addUser('u', 'first');
    await run(services.auth.userChangePassword({ name: 'u', password: 'new', hashedPassword: '' }));
    return propose.mock.calls.map(([, request]) => (request as { password: string }).password);
  }

  it('has the plaintext only for etcd 3.4', async () => {
    expect(await proposedPasswords(false)).toEqual(['', '']);
    expect(await proposedPasswords(true)).toEqual(['first', 'new']);
  });

  it('has neither the plaintext nor the empty password if a member may run 3.4', async () => {
    const digests = ['first', 'new'].map((password) => btoa(`hash of ${password}`));
    expect(await proposedPasswords(null)).toEqual(digests);
  });

  it('is refused beside etcd 3.4 if the client gives only a hash', async () => {
    await withUsers({ needsEtcd34Entries: true });
    const change = { name: 'u', password: '', hashedPassword: btoa('hash of new') };
    const changed = services.auth.userChangePassword(change, await login('root', 'secret'));
    await expect(run(changed)).rejects.toBe(errors.notCapable);
  });
});

describe('with auth enabled, keys', () => {
  it('need permission to be read or written', async () => {
    const u = await login('u', 'pass');
    await put('k1', u);
    await expect(range('k1', u)).resolves.toMatchObject({ count: 1 });
    await expect(range('k1', u, true)).resolves.toMatchObject({ count: 1 });
    for (const serializable of [false, true]) {
      await expect(range('x', u, serializable)).rejects.toBe(errors.permissionDenied);
      await expect(range('k1', undefined, serializable)).rejects.toBe(errors.userEmpty);
    }
    await expect(put('x', u)).rejects.toBe(errors.permissionDenied);
    const shape = { encode: encodeCompactionRequest, decode: decodeCompactionResponse };
    const compact = (caller?: FakeCaller) =>
      run(services.call('Compact', shape, { revision: 1, physical: false }, caller));
    await expect(compact(u)).rejects.toBe(errors.permissionDenied);
    await expect(compact()).rejects.toBe(errors.userEmpty);
  });

  it('in a read-only transaction all need read permission', async () => {
    const u = await login('u', 'pass');
    const get = (key: string) => ({
      request: {
        case: 'requestRange' as const,
        value: { ...readOptions(k(key)), serializable: false },
      },
    });
    const txn = (keys: string[], caller?: FakeCaller) =>
      run(services.kv.txn({ compare: [], success: keys.map(get), failure: [] }, caller));
    await expect(txn(['k'], u)).resolves.toMatchObject({ succeeded: true });
    await expect(txn(['k', 'x'], u)).rejects.toBe(errors.permissionDenied);
    await expect(txn(['k'])).rejects.toBe(errors.userEmpty);
  });
});

describe('LeaseTimeToLive forwarded to the leader', () => {
  it('does not reveal keys that the caller may not read', async () => {
    const keys = ['k', 'x'].map(k);
    services = await withUsers({
      peerCalls: {
        leaseKeepAlive: () => Promise.resolve(9),
        leaseTimeToLive: () => Promise.resolve({ ttl: 5, grantedTtl: 9, keys }),
      },
    });
    const [u, root] = [await login('u', 'pass'), await login('root', 'secret')];
    const other = { name: 'two', clientUrls: [], peerUrls: ['http://two'], isLearner: false };
    const { members } = services.member.state;
    members.apply({ ...addition({ ...other, id: 2n as MemberId }), id: 0n });
    Object.defineProperty(services.replica, 'lead', { get: () => 2n });
    const ask = (caller: FakeCaller, all = true) =>
      run(services.lease.leaseTimeToLive({ id: LEASE, keys: all }, caller));
    await expect(ask(u)).rejects.toBe(errors.permissionDenied);
    await expect(ask(u, false)).resolves.toMatchObject({ ttl: 5, keys: [] });
    await expect(ask(root)).resolves.toMatchObject({ ttl: 5, keys });
  });
});

describe('lease operations', () => {
  it('require permission on the last of more keys than one step checks', async () => {
    const [u, root] = [await login('u', 'pass'), await login('root', 'secret')];
    const { kv, lease } = services;
    await run(lease.leaseGrant({ id: LEASE, ttl: 60 }, u));
    const keys = Array.from({ length: limits.stepKeysMax + 1 }, (_, i) => `k${i}`);
    await run(Promise.all(keys.map((key) => kv.put(putRequest(key, 'v', LEASE), u))));
    const calls = [
      () => lease.renew({ id: LEASE }, u),
      () => lease.leaseTimeToLive({ id: LEASE, keys: true }, u),
      () => lease.leaseLeases({}, u),
    ];
    for (const call of calls) await expect(run<unknown>(call())).resolves.toBeDefined();
    await put('x', root, LEASE);
    for (const call of [...calls, () => lease.leaseRevoke({ id: LEASE }, u)]) {
      await expect(run<unknown>(call())).rejects.toBe(errors.permissionDenied);
    }
  });

  it('require permission on the keys attached to the lease', async () => {
    const [u, root] = [await login('u', 'pass'), await login('root', 'secret')];
    const { lease } = services;
    await expect(run(lease.leaseGrant({ id: LEASE, ttl: 60 }))).rejects.toBe(errors.userEmpty);
    await run(lease.leaseGrant({ id: LEASE, ttl: 60 }, u));
    await put('k', u, LEASE);
    await expect(run(lease.renew({ id: LEASE }, u))).resolves.toMatchObject({ ttl: 60 });
    const withKeys = { id: LEASE, keys: true };
    await expect(run(lease.leaseTimeToLive(withKeys, u))).resolves.toMatchObject({ keys: ['k'] });
    await put('x', root, LEASE);
    await expect(run(lease.renew({ id: LEASE }, u))).rejects.toBe(errors.permissionDenied);
    await expect(run(lease.renew({ id: LEASE }))).rejects.toBe(errors.userEmpty);
    await expect(run(lease.leaseTimeToLive(withKeys, u))).rejects.toBe(errors.permissionDenied);
    const times = { id: LEASE, keys: false };
    await expect(run(lease.leaseTimeToLive(times, u))).resolves.toMatchObject({ grantedTtl: 60 });
    await expect(run(lease.leaseLeases({}, u))).rejects.toBe(errors.permissionDenied);
    await expect(run(lease.leaseLeases({}, root))).resolves.toMatchObject({
      leases: [{ id: LEASE }],
    });
    await expect(run(lease.leaseRevoke({ id: LEASE }, u))).rejects.toBe(errors.permissionDenied);
    await expect(run(lease.renew({ id: LEASE }, root))).resolves.toMatchObject({ ttl: 60 });
    await run(lease.leaseRevoke({ id: LEASE }, root));
  });
});

describe('a lock', () => {
  const shape = { encode: encodeLockRequest, decode: decodeLockResponse };
  const lock = (caller: FakeCaller) =>
    services.call('Lock', shape, { name: k('k'), lease: 0n as LeaseId }, caller);

  it('needs write permission, and a cancelled waiter leaves no key behind', async () => {
    const u = await login('u', 'pass');
    await expect(run(lock(new FakeCaller()))).rejects.toMatchObject({
      code: Code.UNKNOWN,
      message: errors.userEmpty.message,
    });
    const { key } = await run(lock(u));
    expect(key.startsWith('k/')).toBe(true);
    const waiting = new FakeCaller();
    waiting.headers.set('token', u.headers.get('token') ?? '');
    const second = lock(waiting).catch((error: unknown) => error);
    const { store } = services;
    while (store.keyCount < 2) await services.clock.settle();
    waiting.cancel();
    expect(await run(second)).toBe(errors.contextCanceled);
    expect(store.keyCount).toBe(1);
  });
});

describe('a watch', () => {
  const create = (key: string, rangeEnd = ''): { requestUnion: never } => {
    const value: WatchCreateRequest = {
      key: k(key),
      rangeEnd: k(rangeEnd),
      startRevision: 0,
      progressNotify: false,
      filters: [],
      prevKv: false,
      watchId: 0,
      fragment: false,
    };
    return { requestUnion: { case: 'createRequest', value } as never };
  };
  const refusal = (code: string, text: string) => ({
    watchId: -1,
    created: true,
    canceled: true,
    cancelReason: `rpc error: code = ${code} desc = ${text}`,
  });

  it('is denied without read permission, and the stream stays open', async () => {
    const u = await login('u', 'pass');
    const { input, output, caller } = services.open(
      'Watch',
      encodeWatchRequest,
      decodeWatchResponse,
    );
    input.message(create('k'));
    caller.headers.set('token', 'garbage');
    input.message(create('k'));
    caller.headers.set('token', u.headers.get('token') ?? '');
    input.message(create('x'));
    input.message(create('k', 'm'));
    input.message(create('k', 'l'));
    await services.clock.settle();
    expect(output.sent).toMatchObject([
      refusal('InvalidArgument', errors.userEmpty.message),
      refusal('Unauthenticated', errors.invalidAuthToken.message),
      refusal('PermissionDenied', errors.permissionDenied.message),
      refusal('PermissionDenied', errors.permissionDenied.message),
      { watchId: 0, created: true, canceled: false },
    ]);
    expect(output.ended).toBeUndefined();
  });

  it('is created in request order while the token of an earlier watch is still being resolved', async () => {
    const { input, output, caller } = services.open(
      'Watch',
      encodeWatchRequest,
      decodeWatchResponse,
    );
    const u = await login('u', 'pass');
    caller.headers.set('token', `none.${services.replica.applied}`);
    input.message(create('k'));
    caller.headers.set('token', u.headers.get('token') ?? '');
    input.message(create('k'));
    expect(output.sent).toEqual([]);
    // Applying any entry proves that the token is forged.
    await put('k', u);
    await services.clock.settle();
    expect(output.sent).toMatchObject([
      refusal('Unauthenticated', errors.invalidAuthToken.message),
      { watchId: 0, created: true },
    ]);
  });
});
