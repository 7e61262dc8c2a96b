/**
 * The web UI's client for etcd's JSON gateway. 64-bit IDs stay decimal strings, as on the wire;
 * revisions, counts and sizes are converted to numbers.
 */

import { type Bytes, EVERYTHING, merged, only, type Span } from './bytes.ts';

const CALL_MS_MAX = 15_000;
const RECONNECT_MS = 1000;
const STORAGE_KEY = 'etcd user';
const UNAUTHENTICATED = 16;
/** Matches the request counters in /metrics, which has one line per method and status code. */
const HANDLED = /^grpc_server_handled_total\{.*grpc_method="(\w+)".*\} (\S+)$/gm;
/** Matches the peers in /metrics to which the member is connected. Their IDs are hexadecimal. */
const ACTIVE_PEER = /^etcd_network_active_peers\{.*Remote="([0-9a-f]+)".*\} 1$/gm;

export interface KeyValue {
  readonly key: Bytes;
  readonly value: Bytes;
  readonly created: number;
  readonly revision: number;
  readonly version: number;
  /** The lease ID, or '0' for none. */
  readonly lease: string;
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
}

export interface Member {
  readonly id: string;
  readonly name: string;
  readonly isLearner: boolean;
  readonly clientUrls: readonly string[];
  readonly peerUrls: readonly string[];
}

export interface Alarm {
  readonly memberId: string;
  readonly kind: string;
}

interface Lease {
  readonly id: string;
  /** The remaining TTL in seconds; negative if the lease has expired. */
  readonly left: number;
  readonly granted: number;
  readonly keys: readonly Bytes[];
}

/** An error response from the member, with its gRPC status code. */
class GatewayError extends Error {
  override readonly name = 'Refusal';
  readonly code: number;

  constructor(message: string, code: number) {
    super(message.replace(/^etcdserver: /, ''));
    this.code = code;
  }
}

export class Gateway {
  user: string | null = null;
  #token: string | null = null;
  /** The user named by the browser's client certificate, with --ext-gateway-cert-auth. */
  #certificateUser: string | null = null;
  /** Called on logout, and when the member rejects a request as unauthenticated. */
  onLoggedOut: () => void = () => undefined;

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

  async login(user: string, password: string): Promise<void> {
    const { token } = await this.#call('auth/authenticate', { name: user, password });
    this.#storeLogin(user, token);
  }

  logout(): void {
    this.#storeLogin(null, null);
    this.onLoggedOut();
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
    };
  }

  async members(): Promise<readonly Member[]> {
    const { members = [] } = await this.#call('cluster/member/list');
    return members.map((member) => ({
      id: member.ID,
      name: member.name ?? '',
      isLearner: member.isLearner ?? false,
      clientUrls: member.clientURLs ?? [],
      peerUrls: member.peerURLs ?? [],
    }));
  }

  async alarms(): Promise<readonly Alarm[]> {
    const { alarms = [] } = await this.#call('maintenance/alarm', { action: 'GET' });
    return alarms.map((alarm) => ({ memberId: alarm.memberID ?? '0', kind: alarm.alarm }));
  }

  /** Returns the number of client requests that the member has handled, by method. */
  async requests(): Promise<ReadonlyMap<string, number>> {
    const counts = new Map<string, number>();
    for (const [, method = '', count = ''] of (await this.#metrics()).matchAll(HANDLED)) {
      counts.set(method, (counts.get(method) ?? 0) + Number(count));
    }
    return counts;
  }

  /** Returns the IDs of the other members that this one can reach. */
  async activePeers(): Promise<ReadonlySet<string>> {
    const lines = (await this.#metrics()).matchAll(ACTIVE_PEER);
    return new Set(Array.from(lines, ([, hex]) => String(BigInt(`0x${hex}`))));
  }

  /** Whether the member knows no leader. Unlike the status, the metrics need no login. */
  async isLeaderless(): Promise<boolean> {
    return /^etcd_server_has_leader 0$/m.test(await this.#metrics());
  }

  async #metrics(): Promise<string> {
    const response = await fetch(new URL('../metrics', document.baseURI), this.#timeoutOptions());
    if (!response.ok) throw new Error(`Cannot read /metrics: HTTP status ${response.status}`);
    return response.text();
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

  async get(key: Bytes): Promise<Lookup> {
    const { header, kvs: [kv] = [] } = await this.#call('kv/range', { key: btoa(key) });
    return { found: kv === undefined ? null : keyValueOf(kv), revision: Number(header.revision) };
  }

  /**
   * Puts the value if the key's mod revision is still `revision` (0 for a new key). Returns false
   * if the key has been modified since.
   */
  async put(key: Bytes, value: Bytes, revision: number, ttl = 0): Promise<boolean> {
    const lease = ttl === 0 ? '0' : (await this.#call('lease/grant', { TTL: ttl })).ID;
    const put = { key: btoa(key), value: btoa(value) };
    // An update keeps the key's lease.
    const how = revision === 0 ? { lease } : { ignore_lease: true };
    return this.#ifUnmodified(key, revision, { request_put: { ...put, ...how } });
  }

  async remove(key: Bytes, revision: number): Promise<boolean> {
    return this.#ifUnmodified(key, revision, { request_delete_range: { key: btoa(key) } });
  }

  async #ifUnmodified(key: Bytes, revision: number, request: object): Promise<boolean> {
    const compare = { key: btoa(key), target: 'MOD', result: 'EQUAL', mod_revision: revision };
    const answer = await this.#call('kv/txn', { compare: [compare], success: [request] });
    return answer.succeeded ?? false;
  }

  async leases(): Promise<readonly string[]> {
    const { leases = [] } = await this.#call('lease/leases');
    return leases.map((lease) => lease.ID);
  }

  async lease(id: string): Promise<Lease> {
    const answer = await this.#call('lease/timetolive', { ID: id, keys: true });
    return {
      id,
      left: Number(answer.TTL ?? 0),
      granted: Number(answer.grantedTTL ?? 0),
      keys: (answer.keys ?? []).map(atob),
    };
  }

  async revoke(id: string): Promise<void> {
    await this.#call('lease/revoke', { ID: id });
  }

  /**
   * Watches `span` from `fromRevision` (0 means now), skipping compacted revisions. Reconnects if
   * the connection drops. Returns a function that cancels the watch.
   */
  watch(span: Span, fromRevision: number, listener: WatchListener): () => void {
    let next = fromRevision;
    let socket: WebSocket | null = null;
    let timer = 0;
    let isOver = false;
    const ask = (): void => {
      const range = { key: btoa(span.from), range_end: btoa(span.to) };
      socket?.send(JSON.stringify({ create_request: { ...range, start_revision: next } }));
    };
    const connect = (): void => {
      const url = new URL('../v3/watch', document.baseURI);
      url.protocol = url.protocol.replace('http', 'ws');
      socket = new WebSocket(url, this.#token === null ? [] : ['Bearer', this.#token]);
      socket.onopen = ask;
      socket.onmessage = ({ data }) => receive(JSON.parse(data));
      socket.onclose = () => {
        if (isOver) return;
        listener.onError('no connection; retrying');
        timer = window.setTimeout(connect, RECONNECT_MS);
      };
    };
    const receive = ({ result, error }: WatchResponse): void => {
      if (result === undefined) return end(error?.message ?? 'the watch was canceled');
      if (result.created === true) {
        // If the watch starts "now", note that revision, so that a reconnection misses no events.
        next ||= Number(result.header.revision) + 1;
        listener.onError(null);
        listener.created?.();
      }
      const compacted = Number(result.compact_revision ?? 0);
      if (compacted > 0) {
        next = compacted;
        ask();
        return listener.onCompacted?.();
      }
      if (result.canceled === true) return end(result.cancel_reason ?? 'the watch was canceled');
      const { events = [] } = result;
      if (events.length === 0) return;
      // A reconnection resumes after the last event. Using the header's revision would skip events,
      // because it is ahead of them while the watch catches up.
      next = Number(events.at(-1)?.kv.mod_revision) + 1;
      listener.changes(
        events.map(({ type, kv }) => ({
          kind: type === 'DELETE' ? 'delete' : 'put',
          at: keyValueOf(kv),
        })),
      );
    };
    const end = (reason: string): void => {
      stop();
      listener.onError(reason.replace(/^etcdserver: /, ''));
    };
    const stop = (): void => {
      isOver = true;
      window.clearTimeout(timer);
      socket?.close();
    };
    connect();
    return stop;
  }

  #timeoutOptions(): RequestInit {
    return { signal: AbortSignal.timeout(CALL_MS_MAX) };
  }

  async #call<M extends keyof Responses>(method: M, request: object = {}): Promise<Responses[M]> {
    const token = this.#token;
    const response = await fetch(new URL(`../v3/${method}`, document.baseURI), {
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
    const gatewayError = new GatewayError(answer.message ?? response.statusText, answer.code ?? 0);
    // A request without a token gets "user name is empty" once authentication is enabled.
    const isRefused =
      gatewayError.code === UNAUTHENTICATED || gatewayError.message === 'user name is empty';
    // Log out only if the current token was refused, and not for a request from before the login.
    if (isRefused && token === this.#token) this.logout();
    throw gatewayError;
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
  /** Reports an error message, or null once the error has cleared. */
  onError(text: string | null): void;
  /** The member has created the watch. Called again after each reconnection. */
  created?(): void;
  /** Called when events were missed because they had been compacted. */
  onCompacted?(): void;
}

/** The gateway's JSON responses by path. Fields that are 0, empty or false are omitted. */
interface Responses {
  'auth/status': { enabled?: boolean };
  'auth/authenticate': { token: string };
  'auth/user/get': { roles?: string[] };
  'auth/role/get': { perm?: { permType?: string; key?: string; range_end?: string }[] };
  'maintenance/status': {
    header: Header;
    version: string;
    leader?: string;
    raftTerm?: string;
    raftIndex?: string;
    raftAppliedIndex?: string;
    dbSize?: string;
    dbSizeInUse?: string;
    dbSizeQuota?: string;
  };
  'maintenance/alarm': { alarms?: { memberID?: string; alarm: string }[] };
  'cluster/member/list': { members?: WireMember[] };
  'kv/range': { header: Header; kvs?: WireKeyValue[]; count?: string };
  'kv/txn': { succeeded?: boolean };
  'lease/grant': { ID: string };
  'lease/revoke': object;
  'lease/leases': { leases?: { ID: string }[] };
  'lease/timetolive': { TTL?: string; grantedTTL?: string; keys?: string[] };
}

interface Header {
  member_id: string;
  revision?: string;
}

interface WireMember {
  ID: string;
  name?: string;
  isLearner?: boolean;
  clientURLs?: string[];
  peerURLs?: string[];
}

interface WireKeyValue {
  key: string;
  value?: string;
  create_revision?: string;
  mod_revision?: string;
  version?: string;
  lease?: string;
}

interface WatchResponse {
  result?: {
    header: Header;
    created?: boolean;
    canceled?: boolean;
    cancel_reason?: string;
    compact_revision?: string;
    events?: { type?: 'DELETE'; kv: WireKeyValue }[];
  };
  error?: { message: string };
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
