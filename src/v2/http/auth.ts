/** Serves `/v2/auth`, and checks v2 permissions for the other endpoints. */

import { errors } from '../../base/errors.ts';
import { JSON_TYPE } from '../../server/http/http-exchange.ts';
import {
  type Accounts,
  GUEST,
  type Names,
  type Patterns,
  ROOT,
  type Role,
  type User,
} from '../accounts.ts';
import { v2Limits } from '../limits.ts';
import {
  basicCredentials,
  type Call,
  HttpError,
  isRead,
  JsonFields,
  respond,
  respondJson,
  toJson,
} from './call.ts';
import type { Context } from './context.ts';

/** Identifies the user by basic auth or, without that header, by the certificate's common name. */
async function userOf(accounts: Accounts, call: Call): Promise<User | null> {
  if (!call.request.headers.authorization) return accounts.findUser(call.client.commonName);
  const given = basicCredentials(call);
  return given && accounts.authenticate(given.name, given.password, call);
}

export async function mayAccessKey(
  accounts: Accounts,
  call: Call,
  recursive: boolean,
): Promise<boolean> {
  const user = await userOf(accounts, call);
  if (user === null && call.request.headers.authorization) return false;
  // etcd: a user's recursive request needs a prefix pattern, but a guest's may match an exact key.
  const needsPrefix = recursive && user !== null;
  const allows = (pattern: string): boolean =>
    pattern.endsWith('*')
      ? call.rest.startsWith(pattern.slice(0, -1))
      : !needsPrefix && pattern === call.rest;
  const kind = isRead(call) ? 'read' : 'write';
  const roles = user === null ? [GUEST] : (user.roles ?? []);
  return roles.some(
    (name) => name === ROOT || accounts.findRole(name)?.permissions.kv[kind]?.some(allows),
  );
}

export async function requireRoot(accounts: Accounts, call: Call): Promise<void> {
  if (!accounts.isEnabled || (await userOf(accounts, call))?.roles?.includes(ROOT)) return;
  throw new HttpError(401, 'Insufficient credentials');
}

export class AuthEndpoints {
  readonly #context: Context;
  readonly #accounts: Accounts;

  constructor(context: Context, accounts: Accounts) {
    this.#context = context;
    this.#accounts = accounts;
  }

  async enable(call: Call): Promise<void> {
    await this.#context.replication.ready();
    if (isRead(call)) return respondJson(call, 200, { enabled: this.#accounts.isEnabled });
    await this.#admit(call);
    await this.#accounts.setEnabled(call.method === 'PUT');
    this.#context.log.info(call.method === 'PUT' ? 'enabled v2 auth' : 'disabled v2 auth');
    respondEmpty(call);
  }

  async list(call: Call, kind: 'users' | 'roles'): Promise<void> {
    const accounts = this.#accounts;
    await this.#admit(call);
    const items: string[] = [];
    let bytes = 0;
    for (const name of kind === 'users' ? accounts.userNames() : accounts.roleNames()) {
      await this.#context.yieldToLoop();
      const found = kind === 'users' ? accounts.findUser(name) : accounts.findRole(name);
      if (found === null) continue;
      const text = toJson(
        'user' in found ? withRoles(found, (role) => accounts.findRole(role)) : found,
      );
      items.push(text);
      // Limit the size: each user's entry embeds its roles, so the list can far exceed the store.
      bytes += text.length;
      if (bytes > v2Limits.storeBytesMax) {
        throw new HttpError(500, `The list is larger than ${v2Limits.storeBytesMax} bytes.`);
      }
    }
    const list = items.length === 0 ? 'null' : `[${items.join(',')}]`;
    respond(call, 200, ['Content-Type', JSON_TYPE], `{"${kind}":${list}}\n`);
  }

  async user(call: Call): Promise<void> {
    const accounts = this.#accounts;
    const name = nameIn(call);
    await this.#admit(call);
    if (isRead(call)) {
      return respondJson(
        call,
        200,
        withRoles(accounts.user(name), (role) => accounts.role(role)),
      );
    }
    if (call.method === 'DELETE') return accounts.deleteUser(name).then(() => respondEmpty(call));
    const json = JsonFields.parse(call.body);
    const given = {
      user: json.string('user'),
      password: json.string('password'),
      roles: json.strings('roles'),
    };
    const grant = json.strings('grant');
    const revoke = json.strings('revoke');
    if (given.user !== name)
      throw new HttpError(400, 'User JSON name does not match the name in the URL');
    const hasRoles = hasAny(given.roles);
    const changesRoles = hasAny(grant, revoke);
    if (hasRoles && changesRoles)
      throw new HttpError(400, 'User JSON contains both roles and grant/revoke');
    const creates = hasRoles || (!changesRoles && accounts.findUser(name) === null);
    const { roles } = await (creates
      ? accounts.createUser(given, call)
      : accounts.updateUser(given, grant, revoke, call));
    // etcd: creating a user with roles responds with 200 instead of 201.
    respondJson(call, creates && !hasRoles ? 201 : 200, { user: name, roles });
  }

  async role(call: Call): Promise<void> {
    const accounts = this.#accounts;
    const name = nameIn(call);
    await this.#admit(call);
    if (isRead(call)) return respondJson(call, 200, accounts.role(name));
    if (call.method === 'DELETE') return accounts.deleteRole(name).then(() => respondEmpty(call));
    const json = JsonFields.parse(call.body);
    const kv = patternsIn(json, 'permissions');
    const grant = patternsIn(json, 'grant');
    const revoke = patternsIn(json, 'revoke');
    if (json.string('role') !== name)
      throw new HttpError(400, 'Role JSON name does not match the name in the URL');
    if (!hasAny(grant.read, grant.write, revoke.read, revoke.write)) {
      const role = { role: name, permissions: { kv } };
      await accounts.createRole(role);
      return respondJson(call, 201, role);
    }
    if (hasAny(kv.read, kv.write))
      throw new HttpError(400, 'Role JSON contains both permissions and grant/revoke');
    respondJson(call, 200, await accounts.updateRole(name, grant, revoke));
  }

  async #admit(call: Call): Promise<void> {
    const { replication } = this.#context;
    await replication.ready();
    if (!isRead(call)) await replication.readBarrier();
    await requireRoot(this.#accounts, call);
    // Drop the request if it was cancelled during the waits above. Its client may since have made a
    // newer change through another member, which this request would overwrite.
    if (call.cancelled) throw errors.contextCanceled;
  }
}

function nameIn({ rest }: Call): string {
  const name = rest.replace(/\/$/, '');
  if (name.includes('/') || Buffer.byteLength(name) > v2Limits.keyBytesMax)
    throw new HttpError(400, 'Invalid path');
  return name;
}

function withRoles({ user, roles }: User, find: (name: string) => Role | null): object {
  const found = [...new Set(roles)].flatMap((name) => find(name) ?? []);
  return { user, roles: found.length === 0 ? undefined : found };
}

function patternsIn(json: JsonFields, name: string): Patterns {
  const kv = json.object(name).object('kv');
  return { read: kv.strings('read'), write: kv.strings('write') };
}

function hasAny(...lists: readonly Names[]): boolean {
  return lists.some((list) => list !== null && list.length > 0);
}

function respondEmpty(call: Call): void {
  respond(call, 200, ['Content-Type', JSON_TYPE], '');
}
