import { beforeEach, describe, expect, it } from 'vitest';
import { authOptions, type FakeAuth } from '../../../test/support/auth.ts';
import { MemoryRows } from '../../../test/support/memory-rows.ts';
import { FakeCaller, FakeOutput } from '../../../test/support/services.ts';
import { AuthStore } from '../../auth/auth-store.ts';
import { ANONYMOUS_IDENTITY } from '../../auth/identity.ts';
import { errors } from '../../base/errors.ts';
import { contiguous } from '../../base/message.ts';
import { Maintenance } from '../../codec/gen/methods.ts';
import type { MethodSchema } from '../../codec/schema.ts';
import { silentLog } from '../../log/log.ts';
import { Access } from './access.ts';
import { methodsOf } from './rpc.ts';

const APPLIED = 20;
const HASHED = Buffer.from('secret').toString('base64');

let options: FakeAuth;
let auth: AuthStore;
let access: Access;
let caller: FakeCaller;
/** The indexes passed to `whenApplied`. */
let waited: number[];
let whenApplied: () => Promise<void>;

beforeEach(() => {
  options = authOptions();
  auth = new AuthStore({ ...options, rows: new MemoryRows() });
  for (const name of ['root', 'u']) {
    auth.addUser({ name, password: '', options: null, hashedPassword: HASHED });
  }
  auth.grantRole('root', 'root');
  waited = [];
  whenApplied = () => Promise.reject(errors.timeoutWaitAppliedIndex);
  const users = {
    view: () => ({ auth }),
    applied: APPLIED,
    whenApplied(index: number) {
      waited.push(index);
      return whenApplied();
    },
  };
  access = new Access(users, options.tokens, silentLog());
  caller = new FakeCaller();
});

const tokenOf = (user: string, index: number): string =>
  options.tokens.assign(user, auth.revision, 'letters', index);

describe('the caller identity', () => {
  it('is ignored while auth is disabled, even with an invalid token', async () => {
    caller.headers.set('token', 'garbage');
    expect(access.identify(caller)).toBe(ANONYMOUS_IDENTITY);
    expect(await access.requireUser(caller)).toBe(ANONYMOUS_IDENTITY);
    expect(await access.requireAdmin(caller)).toBe(ANONYMOUS_IDENTITY);
  });

  it('comes from the token or authorization header, with or without a Bearer prefix', () => {
    auth.enable();
    const token = tokenOf('u', 5);
    const u = { user: 'u', revision: auth.revision };
    expect(access.identify(caller)).toBe(ANONYMOUS_IDENTITY);
    caller.headers.set('authorization', `Bearer ${token}`);
    expect(access.identify(caller)).toEqual(u);
    caller.headers.set('authorization', token);
    expect(access.identify(caller)).toEqual(u);
    for (const bad of [`bearer ${token}`, `Bearer  ${token}`, `Bearer Bearer ${token}`, '']) {
      caller.headers.set('authorization', bad);
      expect(() => access.identify(caller), bad).toThrow(errors.invalidAuthToken);
    }
    caller.headers.set('authorization', token);
    caller.headers.set('token', 'unknown.5');
    expect(() => access.identify(caller)).toThrow(errors.invalidAuthToken);
    expect(waited).toEqual([]);
  });

  it('comes from the client certificate if there is no token', () => {
    auth.enable();
    const certified = Object.assign(caller, { commonName: 'u' });
    expect(access.identify(certified)).toEqual({ user: 'u', revision: auth.revision });
    certified.headers.set('token', 'garbage');
    expect(() => access.identify(certified)).toThrow(errors.invalidAuthToken);
  });

  it('is resolved only after the Raft entry that issued the token is applied', async () => {
    auth.enable();
    caller.headers.set('token', `letters.${APPLIED}`);
    whenApplied = async () => {
      tokenOf('u', APPLIED);
    };
    await expect(access.identify(caller)).resolves.toMatchObject({ user: 'u' });
    expect(waited).toEqual([APPLIED + 1]);
  });

  it('is resolved as soon as the Raft index in the token is applied, for a token in the style of etcd 3.4', async () => {
    auth.enable();
    caller.headers.set('token', `letters.${APPLIED + 1}`);
    whenApplied = async () => {
      tokenOf('u', APPLIED + 1);
    };
    await expect(access.identify(caller)).resolves.toMatchObject({ user: 'u' });
    expect(waited).toEqual([APPLIED + 1]);
  });

  it('is rejected as an invalid token if the Raft entry that issues the token is not applied in time', async () => {
    auth.enable();
    caller.headers.set('token', 'letters.9007199254740991');
    await expect(access.identify(caller)).rejects.toBe(errors.invalidAuthToken);
    whenApplied = async () => {};
    await expect(access.identify(caller)).rejects.toBe(errors.invalidAuthToken);
    whenApplied = () => Promise.reject(errors.stopped);
    await expect(access.identify(caller)).rejects.toBe(errors.stopped);
  });
});

describe('a read with a permission check', () => {
  it('fails if the auth revision changes while it runs', async () => {
    auth.enable();
    caller.headers.set('token', tokenOf('root', 5));
    const unchanged = access.guard(
      caller,
      () => null,
      () => 'answer',
    );
    await expect(unchanged).resolves.toBe('answer');
    const changed = access.guard(
      caller,
      () => null,
      () => auth.addRole('r'),
    );
    await expect(changed).rejects.toBe(errors.authOldRevision);
    let asked = 0;
    const refused = access.guard(
      caller,
      () => errors.permissionDenied,
      () => asked++,
    );
    await expect(refused).rejects.toBe(errors.permissionDenied);
    expect(asked).toBe(0);
  });
});

describe('an RPC method', () => {
  const { Defragment, Snapshot } = Maintenance;
  const none = new Uint8Array(0);

  async function call(row: MethodSchema): Promise<Uint8Array> {
    const functions = { [row.name.toLowerCase()]: async () => ({ header: null }) };
    const [method] = methodsOf({ [row.name]: row }, functions as never, access);
    if (method?.kind !== 'unary') throw new Error('it is unary');
    return contiguous(await method.call(none, caller));
  }

  it('that requires root denies other users', async () => {
    await expect(call(Defragment)).resolves.toHaveLength(0);
    auth.enable();
    await expect(call(Defragment)).rejects.toBe(errors.userEmpty);
    caller.headers.set('token', tokenOf('u', 5));
    await expect(call(Defragment)).rejects.toBe(errors.permissionDenied);
    caller.headers.set('token', tokenOf('root', 6));
    await expect(call(Defragment)).resolves.toHaveLength(0);
  });

  it('without an access rule denies even root', async () => {
    const row = { ...Defragment, callers: 'NOBODY' } as const;
    await expect(call(row)).resolves.toHaveLength(0);
    auth.enable();
    caller.headers.set('token', tokenOf('root', 5));
    await expect(call(Defragment)).resolves.toHaveLength(0);
    await expect(call(row)).rejects.toBe(errors.permissionDenied);
    await expect(call({ ...row, checksAccess: true })).rejects.toBe(errors.permissionDenied);
  });

  it('does not start a stream for a denied or cancelled caller', async () => {
    let began = 0;
    const snapshot = async () => {
      began++;
    };
    const [method] = methodsOf({ Snapshot }, { snapshot }, access);
    if (method === undefined || method.kind === 'unary') throw new Error('it is a stream');
    const ask = (): FakeOutput<null> => {
      const output = new FakeOutput(() => null);
      const input = method.open(caller, output);
      input.message(none);
      input.halfClose();
      return output;
    };
    auth.enable();
    const refused = ask();
    await expect.poll(() => refused.ended).toBe(errors.userEmpty);
    caller.headers.set('token', tokenOf('root', 6));
    caller.cancelled = true;
    const gone = ask();
    await expect.poll(() => gone.ended).toBe(null);
    expect(began).toBe(0);
    caller.cancelled = false;
    ask();
    await expect.poll(() => began).toBe(1);
  });
});
