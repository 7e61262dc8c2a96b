/**
 * The web UI's client for etcd's JSON gateway. 64-bit IDs stay decimal strings, as on the wire;
 * revisions, counts and sizes are converted to numbers.
 */

import { type Bytes, EVERYTHING, merged, only, type Span } from './bytes.ts';
import { Code, failWrite, GatewayError, NOT_FOR_LEARNER, nullIf, textOfError } from './failure.ts';
import { type Metrics, metricsOf } from './metrics.ts';
import type { Responses, WatchResponse, WireEvent, WireKeyValue } from './wire.ts';

const CALL_MS_MAX = 15_000;
const STORAGE_KEY = 'etcd user';
/** An open watch asks for its revision this often, which also keeps a proxy from closing it. */
const PROGRESS_EVERY_MS = 5000;
const CUT_OFF = 'the watch was on a member that is cut off; reconnecting';
/** Limit: how often a call is sent that a learner behind a load balancer has refused. */
const ATTEMPTS_MAX = 5;
/** With this query, a WebSocket ignores cookies, and a learner serves a login and the members. */
const AS_WEB_UI = '?web-ui';

/** Whether the user has logged out, or the member has refused the login. */
export type Logout = 'requested' | 'refused';

export interface KeyValue {
  readonly key: Bytes;
  readonly value: Bytes;
  readonly created: number;
  readonly revision: number;
  readonly version: number;
  /** The lease ID, or '0' for none. */
  readonly lease: string;
}

/** The revision alone does not tell, because a replaced store uses the same revisions again. */
export function isSameVersion(a: KeyValue | null, b: KeyValue | null): boolean {
  return a?.revision === b?.revision && a?.value === b?.value && a?.lease === b?.lease;
}

export interface Lookup {
  readonly found: KeyValue | null;
  /** The store's revision at the time of the read. */
  readonly revision: number;
}

export interface Change {
  readonly kind: 'put' | 'delete';
  readonly at: KeyValue;
}

export interface Status {
  readonly memberId: string;
  readonly leader: string;
  readonly version: string;
  readonly revision: number;
  readonly raftTerm: number;
  readonly raftIndex: number;
  readonly applied: number;
  readonly bytes: number;
  readonly bytesInUse: number;
  readonly bytesMax: number;
  /** The cluster's alarms, and what else the member reports about its data. */
  readonly alarms: readonly string[];
}

export interface Member {
  readonly id: string;
  readonly name: string;
  readonly isLearner: boolean;
  readonly clientUrls: readonly string[];
  readonly peerUrls: readonly string[];
}

export interface Lease {
  readonly id: string;
  /** The remaining TTL in seconds; negative if the lease has expired. */
  readonly left: number;
  readonly granted: number;
  /** Null if they were not asked for. */
  readonly keys: readonly Bytes[] | null;
}

export class Gateway {
  user: string | null = null;
  #token: string | null = null;
  /** The user named by the browser's client certificate, with --ext-gateway-cert-auth. */
  #certificateUser: string | null = null;
  /** A lease that `create` has asked for, and to which it may not have attached its key. */
  #spareLease: string | null = null;
  /** The members that the others cannot reach. A watch on one of them would fall silent. */
  cutOffIds: ReadonlySet<string> = new Set();
  onLoggedOut: (cause: Logout) => void = () => undefined;

  constructor() {
    const kept = sessionStorage.getItem(STORAGE_KEY);
    if (kept !== null) ({ user: this.user, token: this.#token } = JSON.parse(kept));
  }

  /** Whether authentication is enabled, and neither a token nor a certificate names the user. */
  async needsLogin(): Promise<boolean> {
    const { enabled = false } = await this.#call('auth/status');
    if (!enabled) this.#storeLogin(null, null);
    else if (this.#token === null) this.user = this.#certificateUser;
    return enabled && this.user === null;
  }

  /** Checks the password, and returns a function that logs the user in. */
  async authenticate(user: string, password: string): Promise<() => void> {
    const { token } = await this.#call('auth/authenticate', { name: user, password }, AS_WEB_UI);
    return () => this.#storeLogin(user, token);
  }

  logout(cause: Logout): void {
    this.#storeLogin(null, null);
    this.onLoggedOut(cause);
  }

  async status(): Promise<Status> {
    const answer = await this.#call('maintenance/status');
    return {
      memberId: answer.header.member_id,
      leader: answer.leader ?? '0',
      version: answer.version,
      revision: Number(answer.header.revision ?? 0),
      raftTerm: Number(answer.raftTerm ?? 0),
      raftIndex: Number(answer.raftIndex ?? 0),
      applied: Number(answer.raftAppliedIndex ?? 0),
      bytes: Number(answer.dbSize ?? 0),
      bytesInUse: Number(answer.dbSizeInUse ?? 0),
      bytesMax: Number(answer.dbSizeQuota ?? 0),
      // The Alarm RPC would add an entry to the Raft log for each poll.
      alarms: (answer.errors ?? []).flatMap(alarmOf),
    };
  }

  async members(): Promise<readonly Member[]> {
    const { members = [] } = await this.#call('cluster/member/list', {}, AS_WEB_UI);
    return members.map((member) => ({
      id: member.ID,
      name: member.name ?? '',
      isLearner: member.isLearner ?? false,
      clientUrls: member.clientURLs ?? [],
      peerUrls: member.peerURLs ?? [],
    }));
  }

  /** Resolves if a quorum serves reads. It writes nothing, and needs no permission for a key. */
  async confirmQuorum(): Promise<true> {
    await this.#call('cluster/member/list', { linearizable: true });
    return true;
  }

  /** Unlike the status, the metrics need no login. */
  async metrics(): Promise<Metrics> {
    const response = await fetch(new URL('../metrics', document.baseURI), this.#timeoutOptions());
    if (!response.ok) throw new Error(`Cannot read /metrics: HTTP status ${response.status}`);
    return metricsOf(await response.text());
  }

  /** Returns the ranges that the user may read. etcd rejects a range that is partly forbidden. */
  async readable(): Promise<readonly Span[]> {
    if (this.user === null || this.user === 'root') return [EVERYTHING];
    const { roles = [] } = await this.#call('auth/user/get', { name: this.user });
    if (roles.includes('root')) return [EVERYTHING];
    const spans: Span[] = [];
    for (const role of roles) {
      const { perm = [] } = await this.#call('auth/role/get', { role });
      for (const { permType = 'READ', key = '', range_end = '' } of perm) {
        if (permType === 'WRITE') continue;
        const from = atob(key) || '\0';
        spans.push(range_end === '' ? only(from) : { from, to: atob(range_end) });
      }
    }
    return merged(spans);
  }

  /** Returns the first `limit` keys of a span, without values, and the span's total key count. */
  async keys({ from, to }: Span, limit: number) {
    const request = { key: btoa(from), range_end: btoa(to), limit, keys_only: true };
    const { header, kvs = [], count = 0 } = await this.#call('kv/range', request);
    const keys = kvs.map((kv) => atob(kv.key));
    return { keys, count: Number(count), revision: Number(header.revision) };
  }

  /** Reads a key as of `revision`, where 0 means now. */
  async get(key: Bytes, revision = 0): Promise<Lookup> {
    const { header, kvs: [kv] = [] } = await this.#call('kv/range', { key: btoa(key), revision });
    return { found: kv === undefined ? null : keyValueOf(kv), revision: Number(header.revision) };
  }

  /** Creates a key, with a new lease unless `ttl` is 0. Fails if the key exists. */
  async create(key: Bytes, value: Bytes, ttl: number): Promise<void> {
    const put = (lease: string): Promise<void> => {
      const request = { request_put: { key: btoa(key), value: btoa(value), lease } };
      return this.#ifUnmodified({ key, revision: 0 }, request, 'not saved: the key already exists');
    };
    if (ttl === 0) return put('0');
    await this.#revokeSpareLease();
    // The ID is chosen here, so that the lease can be found even if the response is lost.
    const lease = String(((crypto.getRandomValues(new BigUint64Array(1))[0] ?? 0n) >> 1n) | 1n);
    this.#spareLease = lease;
    try {
      await this.#call('lease/grant', { ID: lease, TTL: ttl });
      await put(lease);
      this.#spareLease = null;
    } catch (error) {
      // If this fails too, the next attempt revokes the lease before it asks for another.
      await this.#revokeSpareLease().catch(() => undefined);
      throw error;
    }
  }

  async #revokeSpareLease(): Promise<void> {
    const id = this.#spareLease;
    if (id === null) return;
    // A put whose response was lost may have attached the key, which the user may be unable to read.
    const lease = await this.lease(id, true).catch(nullIf(Code.DENIED));
    if (lease?.keys?.length === 0) {
      await this.#call('lease/revoke', { ID: id }).catch(nullIf(Code.NOT_FOUND));
    }
    this.#spareLease = null;
  }

  /** Replaces the value and keeps the lease. Fails if the key is no longer as `seen`. */
  update(seen: KeyValue, value: Bytes): Promise<void> {
    const put = { key: btoa(seen.key), value: btoa(value), ignore_lease: true };
    return this.#ifAsSeen(seen, { request_put: put }, 'not saved: the key was modified or deleted');
  }

  /** Deletes the key. Fails if it is no longer as `seen`. */
  remove(seen: KeyValue): Promise<void> {
    const request = { request_delete_range: { key: btoa(seen.key) } };
    return this.#ifAsSeen(seen, request, 'not deleted: the key was modified');
  }

  /** The value is compared here, because the transaction could become too large with it. */
  async #ifAsSeen(seen: KeyValue, request: object, conflict: string): Promise<void> {
    if (!isSameVersion((await this.get(seen.key)).found, seen)) throw new Error(conflict);
    await this.#ifUnmodified(seen, request, conflict);
  }

  async #ifUnmodified(
    { key, revision }: Pick<KeyValue, 'key' | 'revision'>,
    request: object,
    conflict: string,
  ): Promise<void> {
    const compare = { key: btoa(key), target: 'MOD', result: 'EQUAL', mod_revision: revision };
    const txn = { compare: [compare], success: [request] };
    const { succeeded } = await this.#call('kv/txn', txn).catch(failWrite);
    if (!succeeded) throw new Error(conflict);
  }

  async leases(): Promise<readonly string[]> {
    const { leases = [] } = await this.#call('lease/leases');
    return leases.map((lease) => lease.ID);
  }

  async lease(id: string, withKeys: boolean): Promise<Lease> {
    const answer = await this.#call('lease/timetolive', { ID: id, keys: withKeys });
    return {
      id,
      left: Number(answer.TTL ?? 0),
      granted: Number(answer.grantedTTL ?? 0),
      keys: withKeys ? (answer.keys ?? []).map(atob) : null,
    };
  }

  /** Revokes the lease, unless that would delete a key which was not attached when it was `seen`. */
  async revoke(seen: Lease): Promise<void> {
    const known = new Set(seen.keys);
    const { keys } = await this.lease(seen.id, seen.keys !== null);
    if (keys?.some((key) => !known.has(key)))
      throw new Error('not revoked: the lease has new keys');
    await this.#call('lease/revoke', { ID: seen.id }).catch(failWrite);
  }

  /**
   * Watches `span` from the revision `from`, where 0 means now. If events have been compacted,
   * resolves with the oldest revision that is left. Rejects if the watch ends in any other way.
   */
  watch(span: Span, from: number, listener: WatchListener, signal: AbortSignal): Promise<number> {
    signal.throwIfAborted();
    const token = this.#token;
    const url = new URL(`../v3/watch${AS_WEB_UI}`, document.baseURI);
    url.protocol = url.protocol.replace('http', 'ws');
    const socket = new WebSocket(url, token === null ? [] : ['Bearer', token]);
    const close = (): void => socket.close();
    signal.addEventListener('abort', close);
    let timer = window.setTimeout(close, CALL_MS_MAX);
    const request = { key: btoa(span.from), range_end: btoa(span.to), start_revision: from };
    socket.onopen = () => socket.send(JSON.stringify({ create_request: request }));
    return new Promise<number>((resolve, reject) => {
      const checkLater = (memberId: string): void => {
        window.clearTimeout(timer);
        timer = window.setTimeout(() => {
          if (this.cutOffIds.has(memberId)) return reject(new Error(CUT_OFF));
          socket.send(JSON.stringify({ progress_request: {} }));
          checkLater(memberId);
        }, PROGRESS_EVERY_MS);
      };
      socket.onclose = () => reject(new Error('no connection to the member'));
      socket.onmessage = ({ data }) => {
        const { result, error }: WatchResponse = JSON.parse(data);
        if (result?.compact_revision !== undefined) return resolve(Number(result.compact_revision));
        if (result === undefined || result.canceled) {
          return reject(
            this.#failure(watchErrorOf(result?.cancel_reason ?? error?.message), token),
          );
        }
        checkLater(result.header.member_id);
        if (result.created) listener.created?.(Number(result.header.revision));
        else if (result.events !== undefined) listener.changes(result.events.map(changeOf));
        else listener.progress?.(Number(result.header.revision));
      };
    }).finally(() => {
      window.clearTimeout(timer);
      signal.removeEventListener('abort', close);
      close();
    });
  }

  #timeoutOptions(): RequestInit {
    return { signal: AbortSignal.timeout(CALL_MS_MAX) };
  }

  async #call<M extends keyof Responses>(
    method: M,
    request: object = {},
    query = '',
  ): Promise<Responses[M]> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#post(method + query, request);
      } catch (error) {
        if (textOfError(error) !== NOT_FOR_LEARNER || attempt === ATTEMPTS_MAX) throw error;
      }
    }
  }

  async #post<T>(path: string, request: object): Promise<T> {
    const token = this.#token;
    const response = await fetch(new URL(`../v3/${path}`, document.baseURI), {
      method: 'POST',
      body: JSON.stringify(request),
      headers: token === null ? {} : { authorization: token },
      ...this.#timeoutOptions(),
    });
    const user = response.headers.get('Etcd-Certificate-User');
    this.#certificateUser = user === null ? null : decodeURIComponent(user);
    if (response.ok) return response.json();
    // The error may not be JSON, for example from a proxy in front of a dead member. The member's
    // refusal of this page is plain text, and names the setting that allows it.
    const isText = response.headers.get('Content-Type')?.startsWith('text/plain');
    const answer =
      response.status === 403 && isText
        ? { message: await response.text() }
        : await response.json().catch(() => ({ message: `HTTP status ${response.status}` }));
    const error = new GatewayError(answer.message ?? response.statusText, answer.code ?? 0);
    throw this.#failure(error, token);
  }

  /** Returns `error`, and logs out if it means that `token` will never work again. */
  #failure(error: GatewayError, token: string | null): GatewayError {
    const isJwt = token?.split('.').length === 3;
    const isRefused =
      error.code === Code.UNAUTHENTICATED ||
      // A request without a token gets this once authentication is enabled.
      error.message === 'user name is empty' ||
      // Any change of users or roles outdates a JWT. With other tokens, it fails only one read.
      (error.message === 'revision of auth store is old' && isJwt);
    // A request from before the login must not end it.
    if (isRefused && token === this.#token) this.logout('refused');
    return error;
  }

  /** Stores the login for this tab only. A cookie would also be sent with other pages' requests. */
  #storeLogin(user: string | null, token: string | null): void {
    this.user = user;
    this.#token = token;
    if (token === null) sessionStorage.removeItem(STORAGE_KEY);
    else sessionStorage.setItem(STORAGE_KEY, JSON.stringify({ user, token }));
  }
}

interface WatchListener {
  changes(changes: readonly Change[]): void;
  /** The member has created the watch, when its store was at `revision`. */
  created?(revision: number): void;
  /** All changes up to `revision` have been received. */
  progress?(revision: number): void;
}

/** Parses a watch's cancel reason, which has the name of its status code in the text. */
function watchErrorOf(reason = 'the watch was canceled'): GatewayError {
  const [, name, text = reason] = /^rpc error: code = (\w+) desc = (.*)/.exec(reason) ?? [];
  if (name === 'PermissionDenied') return new GatewayError(text, Code.DENIED);
  return new GatewayError(text, name === 'Unauthenticated' ? Code.UNAUTHENTICATED : 0);
}

/** Rewords one of the errors in a status. The lack of a leader has its own place in the page. */
function alarmOf(error: string): readonly string[] {
  const [, id, kind] = /^memberID:(\d+) alarm:(\w+)/.exec(error) ?? [];
  if (id !== undefined) return [`Alarm ${kind} on member ${BigInt(id).toString(16)}`];
  return error === 'etcdserver: no leader' ? [] : [error.replace(/^etcdserver: /, 'This ')];
}

function changeOf({ type, kv }: WireEvent): Change {
  return { kind: type === 'DELETE' ? 'delete' : 'put', at: keyValueOf(kv) };
}

function keyValueOf(kv: WireKeyValue): KeyValue {
  return {
    key: atob(kv.key),
    value: atob(kv.value ?? ''),
    created: Number(kv.create_revision ?? 0),
    revision: Number(kv.mod_revision ?? 0),
    version: Number(kv.version ?? 0),
    lease: kv.lease ?? '0',
  };
}
