/**
 * etcd's auth store: users, roles and whether auth is enabled. Changes come from applied entries
 * and are the same on every member. A change that fails returns an `EtcdError` and has no effect.
 *
 * Invariant: changing users, roles or permissions, or disabling auth, adds one to the auth
 * revision. Key access at an older revision is refused, so JWTs issued earlier must be replaced.
 *
 * The store is independent of KV requests and connections. It hashes passwords only for entries
 * proposed by members older than 3.5.
 */

import { buckets, rowKey } from '../base/buckets.ts';
import { bytesFromU64, readU64BE } from '../base/bytes.ts';
import { EtcdError, errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Rows } from '../base/ports.ts';
import { EMPTY_BYTES, EMPTY_KEY, type Index, type Key, keyFromBytes } from '../base/types.ts';
import { type Permission, type Role, Type, type User } from '../codec/gen/authpb.ts';
import type {
  AuthRoleGrantPermissionRequest,
  AuthRoleRevokePermissionRequest,
  AuthUserAddRequest,
  AuthUserChangePasswordRequest,
  InternalAuthenticateRequest,
} from '../codec/gen/etcdserverpb.ts';
import { AuthTable, byBytes, newUser } from './auth-tables.ts';
import { ANONYMOUS_IDENTITY, type Identity } from './identity.ts';
import { type Access, isPermissionRange, UserPermissions } from './permissions.ts';
import type { Passwords, TokenProvider } from './token-provider.ts';

/** The role that may do everything, and the user who must have that role while auth is enabled. */
export const ROOT = 'root';

const enabledRow = rowKey(buckets.auth, 'authEnabled');
const revisionRow = rowKey(buckets.auth, 'authRevision');
const ENABLED = Uint8Array.of(1);
const DISABLED = Uint8Array.of(0);
const FIRST_REVISION = 1;
const BASE64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/;

export interface AuthStoreOptions {
  readonly rows: Rows;
  readonly tokens: Pick<TokenProvider, 'assign' | 'invalidateUsers' | 'enable' | 'disable'>;
  /**
   * Entries from members older than 3.5 carry the plaintext password, which every member hashes
   * during apply.
   */
  readonly passwords: Pick<Passwords, 'hashNow'>;
}

/** A log message with etcd's text. The caller of `takeLogEntries` writes it to the log. */
export interface AuthLogEntry {
  readonly level: 'info' | 'warn' | 'error';
  readonly msg: string;
  readonly fields: Readonly<Record<string, string | readonly string[]>>;
}

const NO_LOG_ENTRIES: readonly AuthLogEntry[] = [];

export class AuthStore {
  readonly #options: AuthStoreOptions;
  readonly #rows: Rows;
  readonly #users: AuthTable<User>;
  readonly #roles: AuthTable<Role>;
  /** Cache of merged permissions by user, cleared on every change. */
  readonly #permissions = new Map<string, UserPermissions>();
  #logEntries: readonly AuthLogEntry[] = NO_LOG_ENTRIES;
  #enabled: boolean;
  #revision: number;

  /**
   * Reads the auth revision (1 if none is stored) and whether auth is enabled. The caller must then
   * load the users and roles into `tables`.
   */
  constructor(options: AuthStoreOptions) {
    const { rows } = options;
    this.#options = options;
    this.#rows = rows;
    this.#users = AuthTable.users(rows);
    this.#roles = AuthTable.roles(rows);
    const stored = rows.get(revisionRow);
    this.#enabled = rows.get(enabledRow)?.[0] === 1;
    this.#revision = stored === null ? 0 : readU64BE(keyFromBytes(stored), 0);
    if (this.#revision < FIRST_REVISION) this.#saveRevision(FIRST_REVISION);
    if (this.#enabled) options.tokens.enable();
  }

  get enabled(): boolean {
    return this.#enabled;
  }

  get revision(): number {
    return this.#revision;
  }

  get tables(): readonly Pick<AuthTable<User | Role>, 'bucket' | 'load'>[] {
    return [this.#users, this.#roles];
  }

  /**
   * Takes over from the store that a snapshot replaces. Tokens belong to the member and stay valid,
   * unless auth is now disabled, their user is gone, or the user's password hash differs (after a
   * password change, or because the user was recreated). etcd keeps all tokens.
   */
  inherit(former: AuthStore): void {
    const { tokens } = this.#options;
    if (!this.#enabled) return tokens.disable();
    tokens.enable();
    const changed = new Set<string>();
    for (const { name, password } of former.#users.all()) {
      const user = Buffer.from(name).toString('utf8');
      const now = this.#users.get(user);
      if (now === null || Buffer.compare(now.password, password) !== 0) changed.add(user);
    }
    tokens.invalidateUsers(changed);
  }

  /** The identity for the member's own proposals that need permissions, such as lease expiry. */
  get root(): Identity {
    return this.#enabled ? { user: ROOT, revision: this.#revision } : ANONYMOUS_IDENTITY;
  }

  user(name: string): User | null {
    return this.#users.get(name);
  }

  userNames(): readonly string[] {
    return this.#users.names();
  }

  role(name: string): Role | null {
    return this.#roles.get(name);
  }

  roleNames(): readonly string[] {
    return this.#roles.names();
  }

  hasRole(user: string, role: string): boolean {
    return this.#users.get(user)?.roles.includes(role) === true;
  }

  check(who: Identity, access: Access, key: Key, rangeEnd: Key = EMPTY_KEY): EtcdError | null {
    if (!this.#enabled) return null;
    if (who.revision === 0) return errors.userEmpty;
    if (who.revision < this.#revision) return errors.authOldRevision;
    const user = this.#users.get(who.user);
    if (user === null) return errors.permissionDenied;
    if (user.roles.includes(ROOT)) return null;
    const allowed = this.#permissionsOf(who.user, user).allows(access, key, rangeEnd);
    return allowed ? null : errors.permissionDenied;
  }

  /** Requires the root role. As in etcd, an outdated auth revision is accepted. */
  checkAdmin({ user: name }: Identity): EtcdError | null {
    if (!this.#enabled) return null;
    if (name === '') return errors.userEmpty;
    const user = this.#users.get(name);
    if (user === null) return errors.userNotFound;
    return user.roles.includes(ROOT) ? null : errors.permissionDenied;
  }

  /** Returns and clears the pending log message. Each change produces at most one. */
  takeLogEntries(): readonly AuthLogEntry[] {
    const notes = this.#logEntries;
    this.#logEntries = NO_LOG_ENTRIES;
    return notes;
  }

  enable(): EtcdError | null {
    if (this.#enabled) {
      this.#log('info', 'authentication is already enabled; ignored auth enable request');
      return null;
    }
    const root = this.#users.get(ROOT);
    if (root === null) return errors.rootUserNotExist;
    if (!root.roles.includes(ROOT)) return errors.rootRoleNotExist;
    this.#enabled = true;
    this.#rows.put(enabledRow, ENABLED);
    this.#options.tokens.enable();
    this.#log('info', 'enabled authentication');
    return null;
  }

  disable(): null {
    if (!this.#enabled) return null;
    this.#enabled = false;
    this.#rows.put(enabledRow, DISABLED);
    this.#options.tokens.disable();
    this.#log('info', 'disabled authentication');
    return this.#changed();
  }

  /**
   * Applies an Authenticate entry by issuing a token. The proposing member has already checked the
   * password. The log index `index` becomes part of a simple token.
   */
  authenticate({ name, simpleToken }: InternalAuthenticateRequest, index: Index) {
    if (!this.#enabled) return errors.authNotEnabled;
    const user = this.#users.get(name);
    if (user === null || user.options?.noPassword === true) return errors.authFailed;
    try {
      return { token: this.#options.tokens.assign(name, this.#revision, simpleToken, index) };
    } catch (error) {
      if (error instanceof EtcdError) return error;
      throw error;
    }
  }

  addUser(request: AuthUserAddRequest): EtcdError | null {
    const { name } = request;
    if (name === '') return errors.userEmpty;
    if (isTooLong(name)) return errors.requestTooLarge;
    if (this.#users.get(name) !== null) return errors.userAlreadyExist;
    const options = request.options ?? { noPassword: false };
    const password = options.noPassword ? EMPTY_BYTES : this.#passwordOf(request);
    if (password === null) return errors.noPasswordUser;
    this.#users.put({ ...newUser(name), password, options });
    this.#log('info', 'added a user', { 'user-name': name });
    return this.#changed();
  }

  deleteUser(name: string): EtcdError | null {
    if (this.#enabled && name === ROOT) {
      this.#log('error', "cannot delete 'root' user", { 'user-name': name });
      return errors.invalidAuthMgmt;
    }
    const user = this.#users.get(name);
    if (user === null) return errors.userNotFound;
    this.#users.delete(name);
    this.#options.tokens.invalidateUsers(new Set([name]));
    this.#log('info', 'deleted a user', { 'user-name': name, 'user-roles': user.roles });
    return this.#changed();
  }

  changePassword(request: AuthUserChangePasswordRequest): EtcdError | null {
    const user = this.#users.get(request.name);
    if (user === null) return errors.userNotFound;
    const needsNone = user.options?.noPassword === true;
    const password = needsNone ? EMPTY_BYTES : this.#passwordOf(request);
    if (password === null) return errors.noPasswordUser;
    this.#users.put({ ...user, password });
    this.#options.tokens.invalidateUsers(new Set([request.name]));
    const logFields = { 'user-name': request.name, 'user-roles': user.roles };
    this.#log('info', 'changed a password of a user', logFields);
    return this.#changed();
  }

  /** As in etcd, the role `root` can be granted even if it has not been created. */
  grantRole(name: string, role: string): EtcdError | null {
    const user = this.#users.get(name);
    if (user === null) return errors.userNotFound;
    if (role !== ROOT && this.#roles.get(role) === null) return errors.roleNotFound;
    if (user.roles.includes(role)) {
      this.#log('warn', 'ignored grant role request to a user', {
        'user-name': name,
        'user-roles': user.roles,
        'duplicate-role-name': role,
      });
      return null;
    }
    const next = user.roles.findIndex((other) => byBytes(other, role) > 0);
    const roles = user.roles.toSpliced(next < 0 ? user.roles.length : next, 0, role);
    this.#users.put({ ...user, roles });
    this.#log('info', 'granted a role to a user', {
      'user-name': name,
      'user-roles': roles,
      'added-role-name': role,
    });
    return this.#changed();
  }

  revokeRole(name: string, role: string): EtcdError | null {
    if (this.#enabled && name === ROOT && role === ROOT) {
      const logFields = { 'user-name': name, 'role-name': role };
      this.#log('error', "'root' user cannot revoke 'root' role", logFields);
      return errors.invalidAuthMgmt;
    }
    const user = this.#users.get(name);
    if (user === null) return errors.userNotFound;
    if (!user.roles.includes(role)) return errors.roleNotGranted;
    const updated = without(user, role);
    this.#users.put(updated);
    this.#log('info', 'revoked a role from a user', {
      'user-name': name,
      'old-user-roles': user.roles,
      'new-user-roles': updated.roles,
      'revoked-role-name': role,
    });
    return this.#changed();
  }

  addRole(name: string): EtcdError | null {
    if (name === '') return errors.roleEmpty;
    if (isTooLong(name)) return errors.requestTooLarge;
    if (this.#roles.get(name) !== null) return errors.roleAlreadyExist;
    this.#roles.put({ name: Buffer.from(name), keyPermission: [] });
    this.#log('info', 'created a role', { 'role-name': name });
    return this.#changed();
  }

  deleteRole(name: string): EtcdError | null {
    if (this.#enabled && name === ROOT) {
      this.#log('error', "cannot delete 'root' role", { 'role-name': name });
      return errors.invalidAuthMgmt;
    }
    if (this.#roles.get(name) === null) return errors.roleNotFound;
    this.#roles.delete(name);
    this.#log('info', 'deleted a role', { 'role-name': name });
    for (const user of this.#users.all()) {
      if (user.roles.includes(name)) this.#users.put(without(user, name));
    }
    return this.#changed();
  }

  grantPermission({ name, perm }: AuthRoleGrantPermissionRequest): EtcdError | null {
    if (perm === null) return errors.permissionNotGiven;
    if (!isPermissionRange(perm)) return errors.invalidAuthMgmt;
    const role = this.#roles.get(name);
    if (role === null) return errors.roleNotFound;
    this.#roles.put({ ...role, keyPermission: withPermission(role.keyPermission, perm) });
    this.#log('info', 'granted/updated a permission to a user', {
      // etcd logs the role's name as `user-name`.
      'user-name': name,
      'permission-name': PERMISSION_NAMES[perm.permType] ?? '',
      key: text(perm.key),
      'range-end': text(perm.rangeEnd),
    });
    return this.#changed();
  }

  revokePermission(request: AuthRoleRevokePermissionRequest): EtcdError | null {
    const role = this.#roles.get(request.role);
    if (role === null) return errors.roleNotFound;
    const keyPermission = role.keyPermission.filter(
      ({ key, rangeEnd }) => key !== request.key || rangeEnd !== request.rangeEnd,
    );
    if (keyPermission.length === role.keyPermission.length) return errors.permissionNotGranted;
    this.#roles.put({ ...role, keyPermission });
    this.#log('info', 'revoked a permission on range', {
      'role-name': request.role,
      key: text(request.key),
      'range-end': text(request.rangeEnd),
    });
    return this.#changed();
  }

  #permissionsOf(name: string, user: User): UserPermissions {
    let permissions = this.#permissions.get(name);
    if (permissions === undefined) {
      permissions = new UserPermissions();
      for (const role of user.roles) {
        for (const perm of this.#roles.get(role)?.keyPermission ?? []) permissions.add(perm);
      }
      this.#permissions.set(name, permissions);
    }
    return permissions;
  }

  #passwordOf({
    password,
    hashedPassword,
  }: Pick<AuthUserAddRequest, 'password' | 'hashedPassword'>): Uint8Array | null {
    if (password !== '' && hashedPassword === '') {
      const hash = this.#options.passwords.hashNow(password);
      return hash === null ? null : Buffer.from(hash);
    }
    // Remove line breaks, because the Go base64 decoder that etcd uses ignores them.
    const text = hashedPassword.replace(/[\r\n]/g, '');
    return BASE64.test(text) ? Buffer.from(text, 'base64') : null;
  }

  #log(level: AuthLogEntry['level'], msg: string, fields: AuthLogEntry['fields'] = {}): void {
    this.#logEntries = [{ level, msg, fields }];
  }

  #changed(): null {
    this.#permissions.clear();
    this.#saveRevision(this.#revision + 1);
    return null;
  }

  #saveRevision(revision: number): void {
    this.#revision = revision;
    this.#rows.put(revisionRow, bytesFromU64(BigInt(revision)));
  }
}

/**
 * Adds or updates `perm`. As in etcd, only the first permission with the same start key is
 * considered for an update, so a range may end up listed twice. All members must agree on which
 * permission is first. Here it is the oldest, because the sort is stable. Go's unstable sort may
 * put another first if the role has more than 12 permissions.
 */
function withPermission(permissions: readonly Permission[], perm: Permission): Permission[] {
  const first = permissions.findIndex(({ key }) => key >= perm.key);
  const found = permissions[first];
  if (found !== undefined && found.key === perm.key && found.rangeEnd === perm.rangeEnd) {
    return permissions.with(first, { ...found, permType: perm.permType });
  }
  return [...permissions, perm].sort((a, b) => (a.key < b.key ? -1 : a.key > b.key ? 1 : 0));
}

const PERMISSION_NAMES: Readonly<Record<number, string>> = {
  [Type.READ]: 'READ',
  [Type.WRITE]: 'WRITE',
  [Type.READWRITE]: 'READWRITE',
};

function text(key: Key): string {
  return Buffer.from(key, 'latin1').toString('utf8');
}

function without(user: User, role: string): User {
  return { ...user, roles: user.roles.filter((name) => name !== role) };
}

// Whether a name exceeds bbolt's maximum key size, which would crash etcd on every restart.
function isTooLong(name: string): boolean {
  return Buffer.byteLength(name) > limits.authNameBytesMax;
}
