/** Tracks which members keep the v2 store, by asking their peer `/version` endpoint. */

import type { MemberId } from '../base/types.ts';
import { lacksV2 } from '../base/version.ts';
import { fetchVersions } from '../cluster/peer-versions.ts';
import type { PeerRequests } from '../peer/client.ts';
import type { PeerAddress } from '../raft/peers.ts';
import type { ReplicaStatus } from '../replica/roles.ts';
import type { Store } from './store/store.ts';

/** The state of its v2 store that an etcd-node member reports to its peers. */
type StoreStatus = 'data' | 'empty' | 'incomplete';
/**
 * A peer's v2 support. `go` is etcd up to 3.5, `none` is a later etcd or an etcd-node without v2,
 * and `unknown` is a peer whose support is not known.
 */
type Support = StoreStatus | 'go' | 'none' | 'unknown';

const TIMEOUT_MS = 1000;

export function statusOf(store: Store): StoreStatus {
  if (store.missedUpTo > 0) return 'incomplete';
  return store.isEmpty ? 'empty' : 'data';
}

export class PeerSupport {
  readonly #replica: Pick<ReplicaStatus, 'memberId' | 'view'>;
  readonly #peers: Pick<PeerRequests, 'version'>;
  #known: ReadonlyMap<MemberId, Support> = new Map();
  #refreshing: Promise<void> | null = null;

  constructor(
    replica: Pick<ReplicaStatus, 'memberId' | 'view'>,
    peers: Pick<PeerRequests, 'version'>,
  ) {
    this.#replica = replica;
    this.#peers = peers;
  }

  /** Whether every current member has been asked at least once. */
  get isCurrent(): boolean {
    return this.#others().every(({ id }) => this.#known.has(id));
  }

  of(id: MemberId): Support {
    return this.#known.get(id) ?? 'unknown';
  }

  find(...kinds: readonly Support[]): MemberId | undefined {
    return this.#others().find(({ id }) => kinds.includes(this.of(id)))?.id;
  }

  refresh(): Promise<void> {
    this.#refreshing ??= Promise.all(
      this.#others().map(async (member) => [member.id, await this.#ask(member)] as const),
    ).then((responses) => {
      this.#known = new Map(responses);
      this.#refreshing = null;
    });
    return this.#refreshing;
  }

  async #ask(peer: PeerAddress): Promise<Support> {
    const response = await fetchVersions(this.#peers, peer, TIMEOUT_MS);
    if (typeof response !== 'string') {
      const { server, v2Store } = response;
      if (v2Store === 'data' || v2Store === 'empty' || v2Store === 'incomplete') return v2Store;
      return lacksV2(server) ? 'none' : 'go';
    }
    // An unreachable member keeps its last status, except `empty`: it may have data by now.
    const last = this.of(peer.id);
    return last === 'empty' ? 'unknown' : last;
  }

  #others(): readonly PeerAddress[] {
    const { members } = this.#replica.view();
    return members.list().filter(({ id }) => id !== this.#replica.memberId);
  }
}
