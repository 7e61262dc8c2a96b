/**
 * Who a caller is, and what services ask before they answer. It looks at metadata and certificates;
 * users and permissions are the store's, and what goes through the log is checked when it is
 * applied.
 *
 * Nothing costs anything while authentication is off: then tokens are not looked at either.
 */

import { type Identity, NOBODY } from '../../auth/identity.ts';
import type { TokenProvider } from '../../auth/token-provider.ts';
import { type EtcdError, errors } from '../../base/errors.ts';
import type { Stop } from '../../base/ports.ts';
import type { Index, Key } from '../../base/types.ts';
import type { MethodSchema } from '../../codec/schema.ts';
import { tokenFingerprint } from '../../credentials/auth-token.ts';
import type { Log } from '../../log/log.ts';
import type { Replica } from '../../replica/replica.ts';
import type { AuthView } from '../../replica/state-machine.ts';

/** Who calls, as far as a service may know. */
export interface Caller {
  /** First value of a request header, by its lower-case name. */
  metadata(name: string): string | null;
  /**
   * Common name in the verified certificate of a gRPC client, where `--client-cert-auth` makes it a
   * user's name; '' otherwise, and always for JSON and embedded callers.
   */
  readonly commonName: string;
  /** Whether it is a call of the JSON gateway. */
  readonly overGateway: boolean;
  /** `host:port` of its end of the connection; absent for embedded callers. */
  readonly address?: string;
  /** True once the caller has gone away; checked by long work between its slices. */
  readonly cancelled: boolean;
  /** Calls `fn` once when the caller goes away before its answer, unless stopped before. */
  onCancel(fn: () => void): Stop;
}

/** Within this process: it says nothing about itself, and does not go away. */
export const LOCAL_CALLER: Caller = {
  commonName: '',
  overGateway: false,
  cancelled: false,
  metadata: () => null,
  onCancel: () => () => {},
};

/** The part of the replica that knows users and roles. */
type Users = Pick<Replica, 'applied' | 'whenApplied'> & { view(): { readonly auth: AuthView } };

type Check = (who: Identity) => EtcdError | null;

const BEARER = 'Bearer ';

export class Access {
  readonly #replica: Users;
  readonly #tokens: TokenProvider;
  readonly #log: Log;

  constructor(replica: Users, tokens: TokenProvider, log: Log) {
    this.#replica = replica;
    this.#tokens = tokens;
    this.#log = log;
  }

  /** Users and roles as they are now. */
  get auth(): AuthView {
    return this.#replica.view().auth;
  }

  get enabled(): boolean {
    return this.auth.enabled;
  }

  /**
   * Throws or rejects if a method is not for this caller, by the method's own rule. `null`: there
   * is nothing to wait for, or it is judged within. What has no rule is for nobody.
   */
  admit(
    { callers, judgedWithin }: Pick<MethodSchema, 'callers' | 'judgedWithin'>,
    caller: Caller,
  ): Promise<Identity> | null {
    if (!this.enabled) return null;
    switch (callers) {
      case 'ANYBODY':
      case 'KEYS':
        return null;
      case 'USERS':
        return judgedWithin ? null : this.known(caller);
      case 'ROOT':
        return judgedWithin ? null : this.admin(caller);
      default:
        throw errors.permissionDenied;
    }
  }

  /**
   * `NOBODY` who says nothing about himself. Throws or rejects with `invalidAuthToken`. A promise
   * only where this member has not applied yet what made the token.
   */
  identify(caller: Caller | undefined): Identity | Promise<Identity> {
    if (!this.enabled || caller === undefined) return NOBODY;
    const given = tokenOf(caller);
    if (given === null) {
      const { commonName: user } = caller;
      return user === '' ? NOBODY : { user, revision: this.auth.revision };
    }
    const token = withoutBearer(given);
    const found = this.#info(token);
    if (found !== null) return found;
    const index = this.#tokens.waitsFor(token);
    if (index < this.#replica.applied) throw this.#invalid(token);
    return this.#identifyLater(token, index);
  }

  /** The name that a caller goes by, '' for none: only looked up, not waited for or judged. */
  nameOf(caller: Caller): string {
    if (!this.enabled) return '';
    const given = tokenOf(caller);
    return given === null ? caller.commonName : (this.#info(withoutBearer(given))?.user ?? '');
  }

  /** For what anybody may do who is somebody. */
  async known(caller: Caller | undefined): Promise<Identity> {
    if (!this.enabled) return NOBODY;
    const who = await this.identify(caller);
    if (who === NOBODY) throw errors.userEmpty;
    return who;
  }

  async admin(caller: Caller | undefined): Promise<Identity> {
    const who = await this.identify(caller);
    const refused = this.auth.checkAdmin(who);
    if (refused !== null) throw refused;
    return who;
  }

  /**
   * An answer that does not go through the log: checked before, and given up when users or
   * permissions have changed meanwhile.
   */
  guard<T>(caller: Caller | undefined, check: Check, get: () => T | Promise<T>): T | Promise<T> {
    return this.enabled ? this.#guard(caller, check, get) : get();
  }

  async #guard<T>(caller: Caller | undefined, check: Check, get: () => T | Promise<T>): Promise<T> {
    const who = await this.identify(caller);
    const refused = check(who);
    if (refused !== null) throw refused;
    const answer = await get();
    if (who.revision !== 0 && who.revision !== this.auth.revision) throw errors.authOldRevision;
    return answer;
  }

  #invalid(token: string): EtcdError {
    this.#log.warn('invalid auth token', { 'token-fingerprint': tokenFingerprint(token) });
    return errors.invalidAuthToken;
  }

  #info(token: string): Identity | null {
    return this.#tokens.info(token, this.auth.revision);
  }

  /**
   * etcd: a token carries the index that was applied before the entry that made it. Whoever made it
   * up can name any; etcd waits as long as the caller does.
   */
  async #identifyLater(token: string, index: Index): Promise<Identity> {
    try {
      await this.#replica.whenApplied(index + 1);
    } catch (error) {
      if (error === errors.timeoutWaitAppliedIndex) throw this.#invalid(token);
      throw error;
    }
    const found = this.#info(token);
    if (found === null) throw this.#invalid(token);
    return found;
  }
}

/** A right to read a range that was there once, and ends when its user loses it, or is deleted. */
export class ReadRight {
  readonly #access: Access;
  readonly #user: string;
  readonly #key: Key;
  readonly #rangeEnd: Key;
  #judgedAt: number;
  #holds = true;

  /** `user` is empty when nobody was asked. */
  constructor(access: Access, { user, key, rangeEnd }: { user: string; key: Key; rangeEnd: Key }) {
    this.#access = access;
    this.#user = user;
    this.#key = key;
    this.#rangeEnd = rangeEnd;
    this.#judgedAt = usersNow(access.auth);
  }

  /** Looked at again with every change of users, roles and permissions. */
  get holds(): boolean {
    const { auth } = this.#access;
    const now = usersNow(auth);
    if (this.#judgedAt !== now) {
      this.#judgedAt = now;
      const who = { user: this.#user, revision: auth.revision };
      this.#holds = auth.check(who, 'read', this.#key, this.#rangeEnd) === null;
    }
    return this.#holds;
  }
}

/** Below every auth revision: authentication is off. */
const NO_USERS = 0;

/** Changes with every change of users, roles and permissions that count. */
export function usersNow(auth: AuthView): number {
  return auth.enabled ? auth.revision : NO_USERS;
}

function withoutBearer(given: string): string {
  return given.startsWith(BEARER) ? given.slice(BEARER.length) : given;
}

/** As given, in either header. */
export function tokenOf(caller: Caller): string | null {
  return caller.metadata('token') ?? caller.metadata('authorization');
}
