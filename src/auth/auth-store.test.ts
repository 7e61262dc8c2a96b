import { describe, expect, it } from 'vitest';
import { authOptions } from '../../test/support/auth.ts';
import { cpuMs } from '../../test/support/cpu-time.ts';
import { MemoryRows } from '../../test/support/memory-rows.ts';
import { bucketRange, buckets } from '../base/buckets.ts';
import { EtcdError, errors } from '../base/errors.ts';
import { EMPTY_KEY, type Key, keyFromText, type RowKey } from '../base/types.ts';
import { encodeRole, encodeUser, Type } from '../codec/gen/authpb.ts';
import { encode } from '../codec/wire.ts';
import { AuthStore, type AuthStoreOptions } from './auth-store.ts';
import { newUser } from './auth-tables.ts';
import { ANONYMOUS_IDENTITY } from './identity.ts';

const k = keyFromText;
const OPEN = '\x00' as Key;
/** "secret", as a proposer sends a hash. */
const HASHED = Buffer.from('secret').toString('base64');

class Store {
  readonly rows = new MemoryRows();
  readonly auth: AuthStore;

  constructor(more: Partial<AuthStoreOptions> = {}) {
    this.auth = new AuthStore({ ...authOptions(), rows: this.rows, ...more });
  }

  addUser(name: string, more: { options?: { noPassword: boolean }; hashed?: string } = {}) {
    const { options = null, hashed = HASHED } = more;
    return this.auth.addUser({ name, password: '', options, hashedPassword: hashed });
  }

  grant(role: string, permType: number, key: string, rangeEnd: string = EMPTY_KEY) {
    const perm = { permType, key: k(key), rangeEnd: k(rangeEnd) };
    return this.auth.grantPermission({ name: role, perm });
  }

  permissions(role: string): string[] {
    const found = this.auth.role(role)?.keyPermission ?? [];
    return found.map(({ permType, key, rangeEnd }) => `${key}-${rangeEnd}:${permType}`);
  }

  as(user: string, revision = this.auth.revision) {
    return { user, revision };
  }

  /** With authentication on: root, and `users` with the role r. */
  withUsers(...users: string[]): this {
    this.addUser('root');
    this.auth.grantRole('root', 'root');
    this.auth.addRole('r');
    for (const user of users) {
      this.addUser(user);
      this.auth.grantRole(user, 'r');
    }
    expect(this.auth.enable()).toBeNull();
    return this;
  }

  async hexRows(bucket: (typeof buckets)[keyof typeof buckets]): Promise<string[]> {
    const rows = await this.rows.scan({ ...bucketRange(bucket), limit: 100 });
    return rows.map(({ key, value }) => `${key.slice(1)} ${Buffer.from(value).toString('hex')}`);
  }
}

describe('the backend records of the auth store', () => {
  it('match the encoding of etcd, starting at auth revision 1', async () => {
    const store = new Store();
    expect(await store.hexRows(buckets.auth)).toEqual(['authRevision 0000000000000001']);
    store.addUser('root');
    store.auth.grantRole('root', 'root');
    store.auth.addRole('r1');
    store.grant('r1', Type.READWRITE, 'a', 'z');
    store.auth.enable();
    // As read from a database of etcd 3.7.1, with a shorter password.
    expect(await store.hexRows(buckets.auth)).toEqual([
      'authEnabled 01',
      'authRevision 0000000000000005',
    ]);
    expect(await store.hexRows(buckets.authUsers)).toEqual([
      'root 0a04726f6f741206' + '736563726574' + '1a04726f6f742200',
    ]);
    expect(await store.hexRows(buckets.authRoles)).toEqual([
      'r1 0a02723112080802120161' + '1a017a',
    ]);
    store.auth.disable();
    expect(await store.hexRows(buckets.auth)).toEqual([
      'authEnabled 00',
      'authRevision 0000000000000006',
    ]);
  });

  it('restore its state after a restart', async () => {
    const { rows, auth } = new Store().withUsers('ä', 'b');
    const next = new AuthStore({ ...authOptions(), rows });
    for (const table of next.tables) {
      table.load(await rows.scan({ ...bucketRange(table.bucket), limit: 100 }));
    }
    expect([next.enabled, next.revision]).toEqual([true, auth.revision]);
    expect(next.userNames()).toEqual(['b', 'root', 'ä']);
    expect(next.user('ä')).toEqual(auth.user('ä'));
    expect(next.roleNames()).toEqual(['r']);
  });
});

describe('users', () => {
  it('need a unique, non-empty name within the key size limit of bbolt', () => {
    const store = new Store();
    expect(store.addUser('')).toBe(errors.userEmpty);
    expect(store.addUser('u')).toBeNull();
    expect(store.addUser('u')).toBe(errors.userAlreadyExist);
    expect(store.addUser('x'.repeat(32_768))).toBeNull();
    const { revision } = store.auth;
    expect(store.addUser('x'.repeat(32_769))).toBe(errors.requestTooLarge);
    expect(store.addUser('ä'.repeat(16_385))).toBe(errors.requestTooLarge);
    expect(store.auth.addRole('x'.repeat(32_769))).toBe(errors.requestTooLarge);
    expect(store.auth.revision).toBe(revision);
  });

  it('are stored with the password hash that the Raft request carries', () => {
    const store = new Store();
    expect(store.addUser('u', { hashed: 'no base64' })).toBe(errors.noPasswordUser);
    expect(store.addUser('u', { hashed: 'YQ' })).toBe(errors.noPasswordUser);
    expect(store.addUser('u')).toBeNull();
    const password = () => Buffer.from(store.auth.user('u')?.password ?? []).toString();
    expect(password()).toBe('secret');
    const change = (hashedPassword: string, given = '') =>
      store.auth.changePassword({ name: 'u', password: given, hashedPassword });
    expect(change('%%')).toBe(errors.noPasswordUser);
    expect(change(Buffer.from('other').toString('base64'))).toBeNull();
    expect(password()).toBe('other');
    // Members older than 3.5 propose the plaintext password.
    expect(change('', 'plain')).toBeNull();
    expect(password()).toBe('hash of plain');
    expect(change('', 'x'.repeat(73))).toBe(errors.noPasswordUser);
    expect(change('')).toBeNull();
    expect(password()).toBe('');
    expect(store.auth.changePassword({ name: 'v', password: '', hashedPassword: '' })).toBe(
      errors.userNotFound,
    );
  });

  it('created with noPassword can never get a password', () => {
    const store = new Store().withUsers();
    expect(store.addUser('cn', { options: { noPassword: true } })).toBeNull();
    expect(store.auth.user('cn')?.password).toHaveLength(0);
    const { revision } = store.auth;
    expect(
      store.auth.changePassword({ name: 'cn', password: '', hashedPassword: HASHED }),
    ).toBeNull();
    expect(store.auth.user('cn')?.password).toHaveLength(0);
    expect(store.auth.revision).toBe(revision + 1);
    expect(store.auth.authenticate({ name: 'cn', password: '', simpleToken: 'p' }, 3)).toBe(
      errors.authFailed,
    );
  });

  it('keep their roles unique and in byte order', () => {
    const { auth, ...store } = new Store();
    expect(auth.grantRole('u', 'r')).toBe(errors.userNotFound);
    auth.addUser({ name: 'u', password: '', options: null, hashedPassword: HASHED });
    expect(auth.grantRole('u', 'r')).toBe(errors.roleNotFound);
    // As UTF-16 the first of these would come last.
    for (const role of ['\uffee', '😀', 'a']) auth.addRole(role);
    for (const role of ['😀', '\uffee', 'a', 'root']) expect(auth.grantRole('u', role)).toBeNull();
    expect(auth.user('u')?.roles).toEqual(['a', 'root', '\uffee', '😀']);
    const { revision } = auth;
    expect(auth.grantRole('u', 'a')).toBeNull();
    expect(auth.revision).toBe(revision);
    expect(auth.deleteRole('a')).toBeNull();
    expect(auth.user('u')?.roles).toEqual(['root', '\uffee', '😀']);
    expect(auth.revokeRole('u', 'a')).toBe(errors.roleNotGranted);
    expect(auth.revokeRole('u', 'root')).toBeNull();
    expect(auth.revokeRole('v', 'root')).toBe(errors.userNotFound);
    expect(store.rows.size).toBeGreaterThan(0);
  });
});

describe('permissions of a role', () => {
  it('need a valid, non-empty range', () => {
    const store = new Store();
    expect(store.auth.grantPermission({ name: 'r', perm: null })).toBe(errors.permissionNotGiven);
    expect(store.grant('r', Type.READ, '')).toBe(errors.invalidAuthMgmt);
    expect(store.grant('r', Type.READ, 'b', 'a')).toBe(errors.invalidAuthMgmt);
    expect(store.grant('r', Type.READ, 'b', 'b')).toBe(errors.invalidAuthMgmt);
    expect(store.grant('r', Type.READ, 'b')).toBe(errors.roleNotFound);
    store.auth.addRole('r');
    for (const end of ['', '\x00', 'c']) expect(store.grant('r', Type.READ, 'b', end)).toBeNull();
  });

  it('are revoked by key and range end, and a repeated grant updates only the first permission with that key', () => {
    const store = new Store();
    store.auth.addRole('r');
    store.grant('r', Type.READ, 'b');
    store.grant('r', Type.WRITE, 'a', 'c');
    store.grant('r', Type.READWRITE, 'b');
    expect(store.permissions('r')).toEqual(['a-c:1', 'b-:2']);
    store.grant('r', Type.READ, 'b', 'c');
    store.grant('r', Type.WRITE, 'b', 'c');
    expect(store.permissions('r')).toEqual(['a-c:1', 'b-:2', 'b-c:0', 'b-c:1']);
    const revoke = (key: string, end: string) =>
      store.auth.revokePermission({ role: 'r', key: k(key), rangeEnd: k(end) });
    expect(revoke('b', 'c')).toBeNull();
    expect(store.permissions('r')).toEqual(['a-c:1', 'b-:2']);
    expect(revoke('b', 'c')).toBe(errors.permissionNotGranted);
    expect(store.auth.revokePermission({ role: 'x', key: k('b'), rangeEnd: EMPTY_KEY })).toBe(
      errors.roleNotFound,
    );
  });
});

describe('the auth store', () => {
  it('enables auth only if a root user with the root role exists', () => {
    const { auth } = new Store();
    expect(auth.enable()).toBe(errors.rootUserNotExist);
    auth.addUser({ name: 'root', password: '', options: null, hashedPassword: HASHED });
    expect(auth.enable()).toBe(errors.rootRoleNotExist);
    auth.grantRole('root', 'root');
    const { revision } = auth;
    expect([auth.enable(), auth.enable(), auth.revision]).toEqual([null, null, revision]);
    expect([auth.disable(), auth.disable(), auth.revision]).toEqual([null, null, revision + 1]);
  });

  it('protects the root user and role while auth is enabled', () => {
    const { auth } = new Store().withUsers();
    auth.addRole('root');
    expect(auth.deleteUser('root')).toBe(errors.invalidAuthMgmt);
    expect(auth.revokeRole('root', 'root')).toBe(errors.invalidAuthMgmt);
    expect(auth.deleteRole('root')).toBe(errors.invalidAuthMgmt);
    auth.disable();
    expect(auth.deleteRole('root')).toBeNull();
    expect(auth.deleteUser('root')).toBeNull();
    expect(auth.deleteUser('root')).toBe(errors.userNotFound);
  });

  it('invalidates all tokens when auth is disabled', () => {
    const options = authOptions();
    const auth = new AuthStore({ ...options, rows: new MemoryRows() });
    auth.addUser({ name: 'root', password: '', options: null, hashedPassword: HASHED });
    auth.grantRole('root', 'root');
    const login = () => auth.authenticate({ name: 'root', password: '', simpleToken: 'p' }, 8);
    expect(login()).toBe(errors.authNotEnabled);
    auth.enable();
    expect(login()).toEqual({ token: 'p.8' });
    auth.disable();
    auth.enable();
    // If the token had been kept, issuing it again would fail an assertion.
    expect(login()).toEqual({ token: 'p.8' });
    expect(auth.authenticate({ name: 'x', password: '', simpleToken: 'q' }, 9)).toBe(
      errors.authFailed,
    );
  });
});

describe('permission checks', () => {
  it('allow everything while auth is disabled', () => {
    const { auth } = new Store();
    expect(auth.check(ANONYMOUS_IDENTITY, 'write', k('a'))).toBeNull();
    expect(auth.checkAdmin(ANONYMOUS_IDENTITY)).toBeNull();
    expect(auth.root).toBe(ANONYMOUS_IDENTITY);
  });

  it('test the identity, then the auth revision, then the permissions', () => {
    const store = new Store().withUsers('u');
    const { auth } = store;
    store.grant('r', Type.READ, 'a');
    const read = (who: { user: string; revision: number }) => auth.check(who, 'read', k('a'));
    expect(read(ANONYMOUS_IDENTITY)).toBe(errors.userEmpty);
    expect(read(store.as('u', auth.revision - 1))).toBe(errors.authOldRevision);
    expect(read(store.as('root', auth.revision - 1))).toBe(errors.authOldRevision);
    expect(read(store.as('gone'))).toBe(errors.permissionDenied);
    expect(read(store.as(''))).toBe(errors.permissionDenied);
    expect(read(store.as('u'))).toBeNull();
    expect(auth.check(store.as('u'), 'write', k('a'))).toBe(errors.permissionDenied);
    expect(read(store.as('root'))).toBeNull();
  });

  it('for admins require the root role and ignore the auth revision', () => {
    const store = new Store().withUsers('u');
    expect(store.auth.checkAdmin(ANONYMOUS_IDENTITY)).toBe(errors.userEmpty);
    expect(store.auth.checkAdmin(store.as(''))).toBe(errors.userEmpty);
    expect(store.auth.checkAdmin(store.as('gone'))).toBe(errors.userNotFound);
    expect(store.auth.checkAdmin(store.as('u'))).toBe(errors.permissionDenied);
    expect(store.auth.checkAdmin(store.as('root', 1))).toBeNull();
    expect(store.auth.checkAdmin(store.auth.root)).toBeNull();
  });

  it('allow a range only if the granted ranges cover all of it', () => {
    const store = new Store().withUsers('u');
    const may = (key: string, end: string) =>
      store.auth.check(store.as('u'), 'read', k(key), end as Key) === null;
    store.grant('r', Type.READ, 'b', 'd');
    expect([may('b', ''), may('c\xff', ''), may('d', ''), may('a', '')]).toEqual([
      true,
      true,
      false,
      false,
    ]);
    expect([may('b', 'd'), may('b', 'd\x00'), may('b', OPEN)]).toEqual([true, false, false]);
    store.grant('r', Type.READ, 'd', '\x00');
    expect([may('b', OPEN), may('b', '\xff'), may('a', OPEN)]).toEqual([true, true, false]);
    store.grant('r', Type.READ, '\x00', '\x00');
    expect([may('\x00', OPEN), may('a', 'b')]).toEqual([true, true]);
  });

  it('deny access once a role is revoked', () => {
    const store = new Store().withUsers('u');
    store.grant('r', Type.READWRITE, 'a');
    const write = () => store.auth.check(store.as('u'), 'write', k('a'));
    expect(write()).toBeNull();
    store.auth.revokeRole('u', 'r');
    expect(write()).toBe(errors.permissionDenied);
    expect(write()).toBeInstanceOf(EtcdError);
  });
});

it('the auth store scales to 10 000 users, roles and permissions', () => {
  const names = Array.from({ length: 10_000 }, (_, i) => `${i}`);
  const { auth } = new Store();
  const permission = (i: string) => ({
    permType: Type.READ,
    key: k(`${i}/`),
    rangeEnd: k(`${i}0`),
  });
  const roles = names.map((name) => ({
    name: Buffer.from(name),
    keyPermission: [permission(name)],
  }));
  roles.push({ name: Buffer.from('large'), keyPermission: names.toSorted().map(permission) });
  const user = (name: string, roles: readonly string[]) => ({ ...newUser(name), roles });
  const users = names.map((name) => user(name, ['large', name]));
  users.push(user('many', names.toSorted()), user('root', ['root']));
  const row = (name: Uint8Array, value: Uint8Array) => ({
    key: ` ${Buffer.from(name).toString('latin1')}` as RowKey,
    value,
  });
  const [userTable, roleTable] = auth.tables;
  userTable?.load(users.map((each) => row(each.name, encode(encodeUser, each))));
  roleTable?.load(roles.map((each) => row(each.name, encode(encodeRole, each))));
  expect(auth.enable()).toBeNull();

  const startedMs = cpuMs();
  for (const user of ['many', '7']) {
    const may = () => auth.check({ user, revision: auth.revision }, 'read', k('9999/x'));
    expect(may()).toBeNull();
    expect(auth.addRole(`one more than ${user} has`)).toBeNull();
    expect(may()).toBeNull();
  }
  expect(auth.grantRole('many', 'large')).toBeNull();
  expect(auth.deleteRole('large')).toBeNull();
  expect(auth.user('7')?.roles).toEqual(['7']);
  expect(auth.userNames()).toHaveLength(10_002);
  // Each operation blocks the event loop, for about 30 ms.
  expect(cpuMs() - startedMs).toBeLessThan(10_000);
});

describe('an auth store loaded from a snapshot', () => {
  it('invalidates the tokens of users who were deleted or changed their password', () => {
    const { tokens } = authOptions();
    const here = new Store({ tokens }).withUsers('gone', 'new-password', 'same');
    const names = ['root', 'gone', 'new-password', 'same'];
    const logins = names.map((name, i) =>
      here.auth.authenticate({ name, password: '', simpleToken: name }, i + 1),
    );
    const there = new Store({ tokens }).withUsers('same');
    there.addUser('new-password', { hashed: Buffer.from('another').toString('base64') });
    const valid = () =>
      logins.map((login) => 'token' in login && tokens.info(login.token, 1) !== null);
    expect(valid()).toEqual([true, true, true, true]);
    there.auth.inherit(here.auth);
    expect(valid()).toEqual([true, false, false, true]);
    const open = new Store({ tokens });
    open.auth.inherit(there.auth);
    expect(valid()).toEqual([false, false, false, false]);
  });
});

it("the auth store logs each change once, with etcd's message and fields", () => {
  const store = new Store().withUsers();
  const { auth } = store;
  const user = { 'user-name': 'u' };
  const range = { key: 'é', 'range-end': 'ü' };
  const granted = 'granted/updated a permission to a user';
  const changes: [() => unknown, string, string, object?][] = [
    [() => store.addUser('u'), 'info', 'added a user', user],
    [() => auth.addRole('s'), 'info', 'created a role', { 'role-name': 's' }],
    [
      () => auth.grantRole('u', 's'),
      'info',
      'granted a role to a user',
      { ...user, 'user-roles': ['s'], 'added-role-name': 's' },
    ],
    [
      () => auth.grantRole('u', 's'),
      'warn',
      'ignored grant role request to a user',
      { ...user, 'user-roles': ['s'], 'duplicate-role-name': 's' },
    ],
    [
      () => auth.revokeRole('u', 's'),
      'info',
      'revoked a role from a user',
      { ...user, 'old-user-roles': ['s'], 'new-user-roles': [], 'revoked-role-name': 's' },
    ],
    ...Object.entries(Type).map(([name, type]): (typeof changes)[number] => [
      () => store.grant('s', type, 'é', 'ü'),
      'info',
      granted,
      { 'user-name': 's', 'permission-name': name, ...range },
    ]),
    [
      () => auth.revokePermission({ role: 's', key: k('é'), rangeEnd: k('ü') }),
      'info',
      'revoked a permission on range',
      { 'role-name': 's', ...range },
    ],
    [
      () => auth.changePassword({ name: 'u', password: '', hashedPassword: HASHED }),
      'info',
      'changed a password of a user',
      { ...user, 'user-roles': [] },
    ],
    [() => auth.deleteUser('u'), 'info', 'deleted a user', { ...user, 'user-roles': [] }],
    [() => auth.deleteRole('s'), 'info', 'deleted a role', { 'role-name': 's' }],
    [() => auth.deleteUser('root'), 'error', "cannot delete 'root' user", { 'user-name': 'root' }],
    [() => auth.deleteRole('root'), 'error', "cannot delete 'root' role", { 'role-name': 'root' }],
    [
      () => auth.revokeRole('root', 'root'),
      'error',
      "'root' user cannot revoke 'root' role",
      { 'user-name': 'root', 'role-name': 'root' },
    ],
    [() => auth.enable(), 'info', 'authentication is already enabled; ignored auth enable request'],
    [() => auth.disable(), 'info', 'disabled authentication'],
    [() => auth.enable(), 'info', 'enabled authentication'],
  ];
  for (const [change, level, msg, fields = {}] of changes) {
    change();
    expect([auth.takeLogEntries(), auth.takeLogEntries()]).toEqual([[{ level, msg, fields }], []]);
  }
});

it('the auth store revokes exactly the role or permission that is named', () => {
  const store = new Store().withUsers('u');
  const { auth } = store;
  for (const key of ['c', 'a', 'b']) store.grant('r', Type.READ, key, 'z');
  store.grant('r', Type.WRITE, 'b');
  auth.revokePermission({ role: 'r', key: k('b'), rangeEnd: k('z') });
  expect(store.permissions('r')).toEqual(['a-z:0', 'b-:1', 'c-z:0']);
  auth.grantRole('u', 'root');
  auth.grantRole('root', 'r');
  expect([auth.revokeRole('u', 'root'), auth.revokeRole('root', 'r')]).toEqual([null, null]);
  expect(['u', 'root'].map((name) => auth.user(name)?.roles)).toEqual([['r'], ['root']]);
  expect(['u', 'root', 'nobody'].map((name) => auth.hasRole(name, 'r'))).toEqual([
    true,
    false,
    false,
  ]);
});

it('the auth store refuses to change a user or role that does not exist', () => {
  const store = new Store().withUsers();
  const { auth } = store;
  const password = { name: 'x', password: '', hashedPassword: HASHED };
  const permission = { role: 'x', key: k('a'), rangeEnd: EMPTY_KEY };
  expect([
    auth.deleteUser('x'),
    auth.changePassword(password),
    auth.grantRole('x', 'r'),
    auth.revokeRole('x', 'r'),
  ]).toEqual(Array(4).fill(errors.userNotFound));
  expect([
    auth.deleteRole('x'),
    store.grant('x', Type.READ, 'a'),
    auth.revokePermission(permission),
  ]).toEqual(Array(3).fill(errors.roleNotFound));
});

it('the auth store fails a login whose token cannot be signed, without stopping the member', () => {
  const { tokens } = authOptions();
  tokens.assign = () => {
    throw errors.tokenVerifyOnly;
  };
  const { auth } = new Store({ tokens }).withUsers();
  const logIn = (name: string) => auth.authenticate({ name, password: '', simpleToken: '' }, 1);
  expect(['root', 'nobody'].map(logIn)).toEqual([errors.tokenVerifyOnly, errors.authFailed]);
});
