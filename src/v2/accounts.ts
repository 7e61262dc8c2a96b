/**
 * The users and roles of v2 auth. As in etcd 3.4 they are JSON values under `/2` in the v2 store,
 * and have nothing to do with v3 users. Error texts are etcd's.
 */

import type { Passwords } from '../auth/token-provider.ts';
import type { Cancellable } from '../base/ports.ts';
import { EMPTY_V2_REQUEST, type V2Request } from '../codec/v2-request.ts';
import { HttpError, toJson } from './http/call.ts';
import { v2Limits } from './limits.ts';
import type { Replication } from './replication.ts';
import { KeyError, type KeyErrorKind } from './store/errors.ts';
import { AUTH, nameOf } from './store/node.ts';

/** A list of names. `null` and `[]` are distinct, because they differ in etcd's responses. */
export type Names = readonly string[] | null;

export interface User {
  readonly user: string;
  /** The bcrypt hash for a stored user, or the plaintext password in a request. */
  readonly password: string;
  readonly roles: Names;
}

/** The keys that a role may read and write. A pattern that ends with `*` matches a prefix. */
export interface Patterns {
  readonly read: Names;
  readonly write: Names;
}

export interface Role {
  readonly role: string;
  readonly permissions: { readonly kv: Patterns };
}

export const ROOT = 'root';
export const GUEST = 'guest';
const EVERYTHING = { kv: { read: ['/*'], write: ['/*'] } };
const USERS = `${AUTH}/users`;
const ROLES = `${AUTH}/roles`;
const ENABLED = `${AUTH}/enabled`;

export class Accounts {
  readonly #replication: Replication;
  readonly #passwords: Passwords;

  constructor(replication: Replication, passwords: Passwords) {
    this.#replication = replication;
    this.#passwords = passwords;
  }

  get isEnabled(): boolean {
    return this.#stored(ENABLED) === 'true';
  }

  userNames(): readonly string[] {
    return this.#names(USERS).sort();
  }

  roleNames(): readonly string[] {
    return [ROOT, ...this.#names(ROLES)].sort();
  }

  findUser(name: string): User | null {
    const user: User | null = JSON.parse(this.#stored(`${USERS}/${name}`) || 'null');
    return user && withRootRole(user);
  }

  findRole(name: string): Role | null {
    if (name === ROOT) return { role: ROOT, permissions: EVERYTHING };
    return JSON.parse(this.#stored(`${ROLES}/${name}`) || 'null');
  }

  user(name: string): User {
    return this.findUser(name) ?? refuse(404, `User ${name} does not exist.`);
  }

  role(name: string): Role {
    return this.findRole(name) ?? refuse(404, `Role ${name} does not exist.`);
  }

  async authenticate(name: string, password: string, caller: Cancellable): Promise<User | null> {
    const hash = this.findUser(name)?.password ?? null;
    if (!(await this.#passwords.matches(password, hash, caller))) return null;
    const user = this.findUser(name);
    return user?.password === hash ? user : null;
  }

  async createUser(given: User, caller: Cancellable): Promise<User> {
    const name = given.user;
    if (given.password === '') refuse(400, `Cannot create user ${name} with an empty password`);
    const password = await this.#passwords.hash(given.password, caller);
    const user = withRootRole({ ...given, password });
    if (!(await this.#create(`${USERS}/${name}`, user)))
      refuse(409, `User ${name} already exists.`);
    return user;
  }

  async updateUser(
    { user: name, password }: User,
    grant: Names,
    revoke: Names,
    caller: Cancellable,
  ): Promise<User> {
    const hash = password === '' ? null : await this.#passwords.hash(password, caller);
    const old = this.user(name);
    const roles = new Set(old.roles);
    for (const role of grant ?? []) {
      if (roles.has(role)) refuse(409, `Granting duplicate role ${role} for user ${name}`);
      roles.add(role);
    }
    for (const role of revoke ?? []) {
      if (!roles.delete(role)) refuse(409, `Revoking ungranted role ${role} for user ${name}`);
    }
    const user = { user: name, password: hash ?? old.password, roles: [...roles].sort() };
    if (toJson(user) === toJson(old)) {
      refuse(400, 'User not updated. Use grant/revoke/password to update the user.');
    }
    await this.#update(`${USERS}/${name}`, user);
    return user;
  }

  async deleteUser(name: string): Promise<void> {
    if (name === ROOT && this.isEnabled)
      refuse(403, 'Cannot delete root user while auth is enabled.');
    if (!(await this.#delete(`${USERS}/${name}`))) refuse(404, `User ${name} does not exist`);
  }

  async createRole(role: Role): Promise<void> {
    const name = modifiable(role.role);
    if (!(await this.#create(`${ROLES}/${name}`, role)))
      refuse(409, `Role ${name} already exists.`);
  }

  async updateRole(name: string, grant: Patterns, revoke: Patterns): Promise<Role> {
    const old = this.role(modifiable(name));
    const merge = (kind: keyof Patterns): Names => {
      const patterns = new Set(old.permissions.kv[kind]);
      for (const pattern of grant[kind] ?? []) {
        if (patterns.has(pattern)) refuse(409, `Granting duplicate ${kind} permission ${pattern}`);
        patterns.add(pattern);
      }
      for (const pattern of revoke[kind] ?? []) patterns.delete(pattern);
      return [...patterns].sort();
    };
    const role = {
      role: name,
      permissions: { kv: { read: merge('read'), write: merge('write') } },
    };
    if (toJson(role) === toJson(old))
      refuse(400, 'Role not updated. Use grant/revoke to update the role.');
    await this.#update(`${ROLES}/${name}`, role);
    return role;
  }

  async deleteRole(name: string): Promise<void> {
    if (!(await this.#delete(`${ROLES}/${modifiable(name)}`)))
      refuse(404, `Role ${name} doesn't exist.`);
  }

  async setEnabled(enabled: boolean): Promise<void> {
    if (this.isEnabled === enabled) refuse(409, enabled ? 'already enabled' : 'already disabled');
    if (enabled && this.findUser(ROOT) === null)
      refuse(409, 'No root user available, please create one');
    if (enabled && this.findRole(GUEST) === null)
      await this.createRole({ role: GUEST, permissions: EVERYTHING });
    await this.#update(ENABLED, enabled);
  }

  #stored(path: string): string {
    return this.#replication.completeStore.tree.get(path)?.value ?? '';
  }

  #names(directory: string): string[] {
    return [...(this.#replication.completeStore.tree.get(directory)?.children?.keys() ?? [])].map(
      nameOf,
    );
  }

  async #create(path: string, value: unknown): Promise<boolean> {
    await this.#initialize();
    return this.#tryWrite({ path, value: toJson(value), prevExist: false }, 'keyExists');
  }

  /** Call this with no await after reading the old value, or a concurrent change could be lost. */
  async #update(path: string, value: unknown): Promise<void> {
    const request = { path, value: toJson(value), prevValue: this.#stored(path), prevExist: true };
    if (!(await this.#tryWrite(request, 'compareFailed'))) {
      refuse(409, `${nameOf(path)} was changed by another request; try again`);
    }
  }

  async #delete(path: string): Promise<boolean> {
    await this.#initialize();
    return this.#tryWrite({ method: 'DELETE', path }, 'keyNotFound');
  }

  async #initialize(): Promise<void> {
    if (this.#stored(ENABLED) !== '') return;
    for (const path of [AUTH, USERS, ROLES]) {
      await this.#tryWrite({ path, dir: true, prevExist: false }, 'keyExists');
    }
    await this.#tryWrite({ path: ENABLED, value: 'false', prevExist: false }, 'keyExists');
  }

  /** Resolves with false if the write fails with the `expected` error. */
  async #tryWrite(fields: Partial<V2Request>, expected: KeyErrorKind): Promise<boolean> {
    const request = { ...EMPTY_V2_REQUEST, method: 'PUT', ...fields };
    if (request.value.length > v2Limits.jsonBytesMax) {
      refuse(413, `A user or role is limited to ${v2Limits.jsonBytesMax} bytes of JSON.`);
    }
    try {
      await this.#replication.write(request);
      return true;
    } catch (error) {
      if (error instanceof KeyError && error.kind === expected) return false;
      throw error;
    }
  }
}

function withRootRole(user: User): User {
  if (user.user !== ROOT || user.roles?.includes(ROOT)) return user;
  return { ...user, roles: [...(user.roles ?? []), ROOT] };
}

function modifiable(role: string): string {
  return role === ROOT ? refuse(403, 'Cannot modify role root: is root role.') : role;
}

function refuse(status: number, message: string): never {
  throw new HttpError(status, `auth: ${message}`);
}
