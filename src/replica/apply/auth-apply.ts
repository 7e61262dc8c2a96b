/**
 * The part of auth that runs when a committed entry is applied. It checks that the user who
 * proposed the entry has the permissions for it, which may have changed since the proposal, and
 * applies the commands that manage users and roles. Both depend only on replicated state, so every
 * member reaches the same decision.
 */

import { type AuthStore, ROOT } from '../../auth/auth-store.ts';
import type { Identity } from '../../auth/identity.ts';
import { checkLeaseKeys } from '../../auth/lease-access.ts';
import { type EtcdError, errors } from '../../base/errors.ts';
import type { Steps } from '../../base/steps.ts';
import { EMPTY_KEY, type Index, type Key, keyFromBytes, type LeaseId } from '../../base/types.ts';
import { type Permission, type Role, Type } from '../../codec/gen/authpb.ts';
import type {
  DeleteRangeRequest,
  PutRequest,
  RequestOp,
  TxnRequest,
} from '../../codec/gen/etcdserverpb.ts';
import type { Lessor } from '../../lease/lessor.ts';
import type { AuthOutcomes, Command } from './entry.ts';

interface AuthState {
  readonly auth: Pick<AuthStore, 'enabled' | 'check' | 'checkAdmin' | 'hasRole'>;
  readonly lessor: Pick<Lessor, 'get'>;
}

/**
 * Returns the error if `who` is not authorized to run the command, otherwise `null`. The command
 * must also pass `checkLeasesOf`.
 */
export function checkCommand(command: Command, who: Identity, state: AuthState): EtcdError | null {
  const { auth } = state;
  if (!auth.enabled) return null;
  switch (command.case) {
    case 'put':
      return checkPut(command.value, who, state);
    case 'deleteRange':
      return checkDelete(command.value, who, state);
    case 'txn':
      return checkTxnAccess(command.value, who, state);
    case 'authUserGet':
      return command.value.name === who.user ? null : auth.checkAdmin(who);
    case 'authRoleGet':
      return auth.hasRole(who.user, command.value.role) ? null : auth.checkAdmin(who);
    case 'authEnable':
    case 'authDisable':
    case 'authUserAdd':
    case 'authUserDelete':
    case 'authUserChangePassword':
    case 'authUserGrantRole':
    case 'authUserRevokeRole':
    case 'authUserList':
    case 'authRoleAdd':
    case 'authRoleDelete':
    case 'authRoleGrantPermission':
    case 'authRoleRevokePermission':
    case 'authRoleList':
      return auth.checkAdmin(who);
    // The following commands need no check here: each is open to anyone, is authorized before it is
    // proposed or by its lease, or is proposed only by the server itself. The switch has no default
    // case on purpose, so that a new command does not compile until it has an access rule.
    case 'leaseRevoke':
    case 'range':
    case 'compaction':
    case 'leaseGrant':
    case 'leaseCheckpoint':
    case 'alarm':
    case 'authenticate':
    case 'authStatus':
    case 'clusterVersionSet':
    case 'clusterMemberAttrSet':
    case 'downgradeInfoSet':
    case 'downgradeVersionTest':
      return null;
  }
}

/**
 * Checks that the user may run a transaction's compares and the operations of both its branches,
 * regardless of which branch will run. Returns the first error, or `null`.
 */
export function checkTxnAccess(
  request: TxnRequest,
  who: Identity,
  state: AuthState,
): EtcdError | null {
  for (const { key, rangeEnd } of request.compare) {
    const refused = state.auth.check(who, 'read', key, rangeEnd);
    if (refused !== null) return refused;
  }
  for (const op of [...request.success, ...request.failure]) {
    const refused = checkOp(op, who, state);
    if (refused !== null) return refused;
  }
  return null;
}

function checkOp({ request }: RequestOp, who: Identity, state: AuthState): EtcdError | null {
  switch (request?.case) {
    case 'requestRange':
      return state.auth.check(who, 'read', request.value.key, request.value.rangeEnd);
    case 'requestPut':
      return checkPut(request.value, who, state);
    case 'requestDeleteRange':
      return checkDelete(request.value, who, state);
    case 'requestTxn':
      return checkTxnAccess(request.value, who, state);
    default:
      return null;
  }
}

function checkPut(
  { key, prevKv }: PutRequest,
  who: Identity,
  { auth }: AuthState,
): EtcdError | null {
  const refused = auth.check(who, 'write', key);
  if (refused !== null || !prevKv) return refused;
  return auth.check(who, 'read', key);
}

function checkDelete(
  { key, rangeEnd, prevKv }: DeleteRangeRequest,
  who: Identity,
  { auth }: AuthState,
): EtcdError | null {
  const refused = auth.check(who, 'write', key, rangeEnd);
  if (refused !== null || !prevKv) return refused;
  return auth.check(who, 'read', key, rangeEnd);
}

/**
 * Checks that `who` may write every key of the leases that the command revokes or attaches keys to.
 * As in etcd, a user may attach keys only to a lease that the user could revoke.
 */
export function* checkLeasesOf(
  command: Command,
  who: Identity,
  { auth, lessor }: AuthState,
): Steps<EtcdError | null> {
  if (auth.checkAdmin(who) === null) return null;
  const leases = [...new Set(leasesOf(command))].map((id) => lessor.get(id));
  return yield* checkLeaseKeys(auth, who, 'write', leases);
}

function leasesOf(request: Command | RequestOp['request']): LeaseId[] {
  switch (request?.case) {
    case 'leaseRevoke':
      return [request.value.id];
    case 'put':
    case 'requestPut':
      return [request.value.lease];
    case 'txn':
    case 'requestTxn':
      return [...request.value.success, ...request.value.failure].flatMap((op) =>
        leasesOf(op.request),
      );
    default:
      return [];
  }
}

type AuthCommand = Extract<Command, { readonly case: keyof AuthOutcomes }>;
type AuthResult = AuthOutcomes[keyof AuthOutcomes] | EtcdError;

/**
 * Applies a command of the Auth API and returns its result. `previous` is the Raft index of the
 * entry before the one being applied, which becomes part of a simple token.
 */
export function applyAuth(
  command: AuthCommand,
  auth: AuthStore,
  previous: Index,
  clusterVersion: string,
): AuthResult {
  switch (command.case) {
    case 'authEnable':
      return auth.enable();
    case 'authDisable':
      return auth.disable();
    case 'authStatus':
      return { enabled: auth.enabled, revision: auth.revision };
    case 'authenticate': {
      // etcd: a simple token ends with a Raft index. Since 3.5 that is the index of the previous
      // entry, but in 3.4 it is the index of the Authenticate entry itself. While the cluster
      // version is 3.4, some member may run 3.4. This member then registers both forms of the
      // token, and gives the client the 3.4 form, which a 3.4 member accepts too.
      const outcome = auth.authenticate(command.value, previous);
      const needsOldForm = command.value.simpleToken !== '' && clusterVersion.startsWith('3.4.');
      return needsOldForm ? auth.authenticate(command.value, previous + 1) : outcome;
    }
    case 'authUserAdd':
      return auth.addUser(command.value);
    case 'authUserDelete':
      return auth.deleteUser(command.value.name);
    case 'authUserChangePassword':
      return auth.changePassword(command.value);
    case 'authUserGrantRole':
      return auth.grantRole(command.value.user, command.value.role);
    case 'authUserRevokeRole':
      return auth.revokeRole(command.value.name, command.value.role);
    case 'authUserGet': {
      const user = auth.user(command.value.name);
      return user === null ? errors.userNotFound : { roles: user.roles };
    }
    case 'authUserList':
      return { names: auth.userNames() };
    case 'authRoleAdd':
      return auth.addRole(command.value.name);
    case 'authRoleDelete':
      return auth.deleteRole(command.value.role);
    case 'authRoleGrantPermission':
      return auth.grantPermission(command.value);
    case 'authRoleRevokePermission':
      return auth.revokePermission(command.value);
    case 'authRoleGet': {
      const role = auth.role(command.value.role);
      return role === null ? errors.roleNotFound : { permissions: reportedPermissions(role) };
    }
    case 'authRoleList':
      return { names: auth.roleNames() };
  }
}

const FULL_ACCESS: readonly Permission[] = [
  { permType: Type.READWRITE, key: EMPTY_KEY, rangeEnd: '\x00' as Key },
];

/** As in etcd, the root role is reported with full access, regardless of its grants. */
function reportedPermissions({ name, keyPermission }: Role): readonly Permission[] {
  return keyFromBytes(name) === ROOT ? FULL_ACCESS : keyPermission;
}
