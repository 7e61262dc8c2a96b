/**
 * The Auth service: users, roles and login. Every request goes through Raft and is authorized when
 * applied. Passwords are hashed and compared here, so that no entry holds a plaintext password,
 * unless etcd 3.4 needs it.
 *
 * Safety: an unknown user takes as long to reject as a wrong password. (etcd rejects it at once.)
 * This hides which users exist, except for `noPassword` users, who get a different error.
 */

import { isPermissionRange } from '../../auth/permissions.ts';
import { isEmptyPassword, type Passwords, type TokenProvider } from '../../auth/token-provider.ts';
import { EtcdError, errors } from '../../base/errors.ts';
import { isBefore } from '../../base/version.ts';
import type { ClusterVersion } from '../../cluster/cluster-version.ts';
import type { ResponseHeader } from '../../codec/gen/etcdserverpb.ts';
import type { Auth } from '../../codec/gen/methods.ts';
import { behaviorOf } from '../../config/behavior.ts';
import type { Log } from '../../log/log.ts';
import type { CommandOf, Outcomes } from '../../replica/apply/entry.ts';
import type { Caller } from '../calls/access.ts';
import type { Service } from '../calls/rpc.ts';
import { appliedErrorText } from '../calls/slow-requests.ts';
import { headerAt, type ServiceContext } from './context.ts';

export type AuthService = Service<typeof Auth>;

/** This much of the end of a hash in base64 is its digest, and is short enough for a password. */
const HASH_DIGEST_CHARACTERS = 40;

function logAuthFailure(log: Log, user: string, error: unknown): void {
  if (!(error instanceof EtcdError) || error === errors.authNotEnabled) return;
  // A cancelled call is not a failed login, because its password was never checked.
  if (error === errors.contextCanceled) return;
  log.warn('invalid authentication was requested', { user, error: appliedErrorText(error) });
}

type AuthKind = Exclude<Extract<keyof Outcomes, `auth${string}`>, 'authenticate'>;

export function createAuth(
  context: ServiceContext,
  tokens: TokenProvider,
  passwords: Passwords,
  versions: Pick<ClusterVersion, 'needsEtcd34Entries'>,
): AuthService {
  const { replica, access, log } = context;
  const { refusesEmptyPasswords } = behaviorOf(context.config);
  const header = (): ResponseHeader => headerAt(context);

  async function propose<C extends AuthKind>(
    kind: C,
    request: CommandOf<C>,
    caller: Caller | undefined,
  ): Promise<Outcomes[C]> {
    return replica.propose(kind, request, await access.identify(caller), { caller });
  }

  function headerOnlyHandler<C extends AuthKind>(kind: C) {
    return async (request: CommandOf<C>, caller?: Caller) => {
      await propose(kind, request, caller);
      return { header: header() };
    };
  }

  async function hashed(password: string, caller?: Caller): Promise<string> {
    return Buffer.from(await passwords.hash(password, caller)).toString('base64');
  }

  /**
   * Returns the `password` field for an entry that sets a password. Later releases ignore it beside
   * a hash. etcd 3.4 ignores the hash, and would set the empty password if the field were empty.
   */
  async function passwordField(password: string, hashedPassword: string): Promise<string> {
    const isNeeded = await versions.needsEtcd34Entries();
    if (isNeeded === false) return '';
    // Safety: if the member that is down does run 3.4, it gets a password that nobody can guess.
    const field = isNeeded === null ? hashedPassword.slice(-HASH_DIGEST_CHARACTERS) : password;
    if (field === '') throw errors.notCapable;
    return field;
  }

  /** Verifies the password, and returns the auth revision at which it was checked. */
  async function checkPassword(name: string, password: string, caller?: Caller): Promise<number> {
    const { auth } = access;
    if (!auth.enabled) throw errors.authNotEnabled;
    const user = auth.user(name);
    if (user?.options?.noPassword === true) throw errors.noPasswordUser;
    const { revision } = auth;
    const stored = user === null ? '' : Buffer.from(user.password).toString('latin1');
    // An empty stored hash matches no password.
    if (!(await passwords.matches(password, stored === '' ? null : stored, caller))) {
      if (user !== null) log.info('invalid password', { 'user-name': name });
      throw errors.authFailed;
    }
    // A newer member may have given a user the empty password on members of etcd 3.4.
    if (refusesEmptyPasswords && isEmptyPassword(password)) {
      log.warn('refused a user whose password is empty; set a password', { 'user-name': name });
      throw errors.authFailed;
    }
    return revision;
  }

  return {
    authEnable: headerOnlyHandler('authEnable'),
    authDisable: headerOnlyHandler('authDisable'),

    async authStatus(request, caller) {
      // etcd 3.4 crashes on an entry with this request.
      if (isBefore(replica.view().clusterVersion, 5)) {
        await access.identify(caller);
        await replica.readBarrier(caller);
        const { enabled, revision } = access.auth;
        return { header: header(), enabled, authRevision: revision };
      }
      const { enabled, revision } = await propose('authStatus', request, caller);
      return { header: header(), enabled, authRevision: revision };
    },

    async authenticate({ name, password }, caller) {
      await replica.readBarrier(caller);
      for (;;) {
        const revision = await checkPassword(name, password, caller).catch((error: unknown) => {
          logAuthFailure(log, name, error);
          throw error;
        });
        const command = { name, password: '', simpleToken: tokens.prefix() };
        const { token } = await replica.propose('authenticate', command, undefined, { caller });
        // If the auth revision has changed, the password may have changed too, so check it again.
        if (revision === access.auth.revision) return { header: header(), token };
        log.info('revision when password checked became stale; retrying');
        if (caller?.cancelled === true) throw errors.contextCanceled;
      }
    },

    async userAdd(request, caller) {
      const needsNone = request.options?.noPassword === true;
      const hashedPassword = needsNone
        ? request.hashedPassword
        : await hashed(request.password, caller);
      const password = needsNone ? '' : await passwordField(request.password, hashedPassword);
      await propose('authUserAdd', { ...request, password, hashedPassword }, caller);
      return { header: header() };
    },

    async userGet(request, caller) {
      const { roles } = await propose('authUserGet', request, caller);
      return { header: header(), roles };
    },

    async userList(request, caller) {
      const { names } = await propose('authUserList', request, caller);
      return { header: header(), users: names };
    },

    userDelete: headerOnlyHandler('authUserDelete'),

    // As in etcd, the client's own `hashedPassword` is used if `password` is empty.
    async userChangePassword({ name, password, hashedPassword: given }, caller) {
      const hashedPassword = password === '' ? given : await hashed(password, caller);
      const command = {
        name,
        password: await passwordField(password, hashedPassword),
        hashedPassword,
      };
      await propose('authUserChangePassword', command, caller);
      return { header: header() };
    },

    userGrantRole: headerOnlyHandler('authUserGrantRole'),
    userRevokeRole: headerOnlyHandler('authUserRevokeRole'),
    roleAdd: headerOnlyHandler('authRoleAdd'),

    async roleGet(request, caller) {
      const { permissions } = await propose('authRoleGet', request, caller);
      return { header: header(), perm: permissions };
    },

    async roleList(request, caller) {
      const { names } = await propose('authRoleList', request, caller);
      return { header: header(), roles: names };
    },

    roleDelete: headerOnlyHandler('authRoleDelete'),

    async roleGrantPermission(request, caller) {
      // Older patch releases accept an empty range. Their auth revision would then be ahead of this
      // member's, and they would refuse the writes that it acknowledges.
      const isEmptyRange = request.perm !== null && !isPermissionRange(request.perm);
      if (isEmptyRange && isBefore(replica.view().clusterVersion, 6)) {
        await access.requireAdmin(caller);
        throw errors.invalidAuthMgmt;
      }
      await propose('authRoleGrantPermission', request, caller);
      return { header: header() };
    },

    roleRevokePermission: headerOnlyHandler('authRoleRevokePermission'),
  };
}
