/** Random changes to users, roles and the v2 store, and the state in which members must agree. */

import { type AuthStore, ROOT } from '../../../src/auth/auth-store.ts';
import { assert } from '../../../src/base/assert.ts';
import type { Random } from '../../../src/base/ports.ts';
import { EMPTY_KEY, keyFromText } from '../../../src/base/types.ts';
import { Type } from '../../../src/codec/gen/authpb.ts';
import {
  EMPTY_V2_REQUEST,
  encodeV2Request,
  type V2Request,
} from '../../../src/codec/v2-request.ts';
import { oneOf } from '../../../src/kit/simulation/cluster.ts';
import type { Running } from '../../../src/kit/simulation/machine.ts';
import type { View } from '../../../src/replica/apply/state-machine.ts';
import { type Caller, LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import { KEYS, type Node, NS_PER_MS } from '../../../src/v2/store/node.ts';
import { Store } from '../../../src/v2/store/store.ts';
import { childrenOf } from '../../../src/v2/store/tree.ts';

export const ROOT_CALLER: Caller = { ...LOCAL_CALLER, commonName: ROOT };

/** Makes one random change as root, which may be rejected. The first calls create that user. */
export async function changeAuth({ replica, api }: Running, random: Random): Promise<unknown> {
  const { auth } = api.services;
  const as = ROOT_CALLER;
  const secret = { password: `p${random.below(100)}`, hashedPassword: '' };
  const root = replica.view().auth.user(ROOT);
  if (root === null) return auth.userAdd({ name: ROOT, ...secret, options: null }, as);
  if (root.roles.length === 0) return auth.userGrantRole({ user: ROOT, role: ROOT }, as);
  const [name, role] = [`u${random.below(3)}`, `r${random.below(3)}`];
  const range = { key: keyFromText(`k${random.below(3)}`), rangeEnd: EMPTY_KEY };
  return oneOf<() => unknown>(random, [
    () => (random.below(4) > 0 ? auth.authEnable({}, as) : auth.authDisable({}, as)),
    () => auth.userAdd({ name, ...secret, options: null }, as),
    () => auth.userDelete({ name }, as),
    () => auth.userChangePassword({ name, ...secret }, as),
    () => auth.userGrantRole({ user: name, role }, as),
    () => auth.userRevokeRole({ name, role }, as),
    () => auth.roleAdd({ name: role }, as),
    () => auth.roleDelete({ role }, as),
    () => auth.roleGrantPermission({ name: role, perm: { permType: Type.READ, ...range } }, as),
    () => auth.roleRevokePermission({ role, ...range }, as),
  ])();
}

/** Proposes one v2 write. Some keys have a TTL, so the leader proposes their expiry. */
export function changeV2({ proc, replica }: Running, random: Random): Promise<unknown> {
  const dir = `${KEYS}/d${random.below(3)}`;
  const [path, value] = [`${dir}/k${random.below(3)}`, `v${random.below(1000)}`];
  const expiration = BigInt(Math.floor(proc.clock.now()) + random.below(3000)) * NS_PER_MS;
  const request = oneOf<Partial<V2Request>>(random, [
    { method: 'PUT', path, value },
    { method: 'PUT', path, value, expiration },
    { method: 'PUT', path, value, prevExist: random.below(2) === 0 },
    { method: 'POST', path: dir, value },
    { method: 'DELETE', path: oneOf(random, [path, path, dir]), recursive: true },
  ]);
  return replica.proposeEncoded('normal', (id) =>
    encodeV2Request({ ...EMPTY_V2_REQUEST, ...request, id }, 'private'),
  );
}

/** The part of the state that is cheap enough to compare after each entry. */
export function authAndV2Counters(view: View): string {
  const { enabled, revision } = view.auth;
  return `auth ${enabled ? 'on' : 'off'} at ${revision}, v2 index ${v2Of(view).index}`;
}

export function describeAuthAndV2(view: View): string {
  const auth = view.auth as AuthStore;
  const users = auth.userNames().map((name) => {
    const { password = [], roles } = auth.user(name) ?? {};
    return `${name}:${Buffer.from(password)}:${roles}`;
  });
  const roles = auth.roleNames().map((name) => {
    return `${name}:${JSON.stringify(auth.role(name)?.keyPermission)}`;
  });
  const describe = (node: Node): string[] => [
    `${node.path}=${node.value}:${node.created}:${node.modified}:${node.expires}`,
    ...childrenOf(node).flatMap(describe),
  ];
  const nodes = describe(v2Of(view).tree.root).sort();
  return `${authAndV2Counters(view)}, users [${users}], roles [${roles}], v2 [${nodes}]`;
}

export function expiringV2Key(view: View): string | null {
  return v2Of(view).tree.nextToExpire?.path ?? null;
}

function v2Of({ v2 }: View): Store {
  assert(v2 instanceof Store, 'a member has a v2 store');
  return v2;
}
