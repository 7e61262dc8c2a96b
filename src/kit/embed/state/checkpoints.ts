/** Implements `checkpoint`, which saves the keys, and `rewind`, which restores them. */

import { errors } from '../../../base/errors.ts';
import { ValueError } from '../../../base/value-error.ts';
import { keyTextOf } from '../../../client/kv/pairs.ts';
import { encodeInternalRaftRequest, type RequestOp } from '../../../codec/gen/etcdserverpb.ts';
import { encode } from '../../../codec/wire.ts';
import { checkFields } from '../../../config/check-fields.ts';
import { shapeOf } from '../../../config/options.ts';
import type { Member } from '../../../member/member.ts';
import { keepingAlive } from '../../../platform/clock.ts';
import { systemRandom } from '../../../platform/random.ts';
import type { TxnOutcome } from '../../../replica/apply/entry.ts';
import type { ReplicaWrites } from '../../../replica/roles.ts';
import type { EmbeddedHost } from '../group/embedded-host.ts';
import { hasQuorum, type Topology } from '../group/quorum.ts';
import type { Time } from '../time/time.ts';
import { type KeyScope, SCOPE_FIELDS, type Scope, scopeOf } from './key-scope.ts';
import { SavedKeys } from './saved-keys.ts';

/** A serializable handle to saved keys. The keys stay in the store or cluster that saved them. */
export interface Checkpoint {
  /** Identifies the checkpoint. `rewind` accepts it in place of this object. */
  readonly id: string;
  /** The revision at which the keys were saved. */
  readonly revision: number;
  /** The number of saved keys. */
  readonly keyCount: number;
}

/** Options of `rewind`. */
export interface RewindOptions extends KeyScope {
  /**
   * Give each key its own revision, as Kubernetes' watch cache requires. The newest key is deleted
   * first, and then the saved keys are put in the order of their creation. Readers can see the
   * revisions in between. Default: false, which writes all keys in one revision.
   */
  readonly revisionPerKey?: boolean | undefined;
}

/** The result of `rewind`. */
export interface Rewound {
  /** The revision at which the keys equal the checkpoint. A no-op rewind creates no revision. */
  readonly revision: number;
  /** How many keys were restored to their saved value and lease. */
  readonly restored: number;
  /** How many keys were deleted. */
  readonly deleted: number;
  /** Keys of the checkpoint that are absent, because their lease has expired or was revoked. */
  readonly expired: readonly string[];
}

/**
 * Saves and restores the keys of a store or cluster. On a member of a cluster, both methods act on
 * the whole cluster.
 *
 * @example
 * ```ts
 * const checkpoint = await etcd.checkpoint();
 * await etcd.client.put('jobs/1', 'queued');
 * await etcd.rewind(checkpoint); // Watchers see the deletion of jobs/1.
 * ```
 */
export interface Rewindable {
  /**
   * Saves the value and lease of every key in `scope` (default: all keys), for `rewind`. The
   * checkpoint survives compaction, restarts and `reset`. The 100 most recently used ones are kept.
   *
   * Rejects with a `ValueError` if `scope` excludes every possible key, or unless a quorum of
   * members is running, connected and not paused.
   */
  checkpoint(scope?: KeyScope): Promise<Checkpoint>;
  /**
   * Restores the keys of a checkpoint, or those that `options` selects, with ordinary events, so
   * that watches and caches stay in sync. Only keys that differ are written, by default in one new
   * revision. Leases, users and faults are unchanged, and a key whose lease no longer exists is not
   * restored. `checkpoint` may also be a checkpoint's `id`.
   *
   * Rejects as `checkpoint()` does, and with a `ValueError` for an unknown checkpoint or more than
   * 32 MiB in one revision. A failed write, as under a NOSPACE alarm, rejects with an `EtcdError`.
   */
  rewind(checkpoint: Checkpoint | string, options?: RewindOptions): Promise<Rewound>;
}

/** The parts of the member group that checkpoints need. */
interface CheckpointGroup extends Topology<EmbeddedHost> {
  readonly time: Time;
  readonly calls: { readonly log: { note(kind: 'state', text: string): void } };
  currentMember(what: string): Promise<Member>;
  poll<T>(look: () => T): Promise<T>;
}

/** Runs `work` after the group's earlier operations. */
type Enqueue = <T>(work: () => Promise<T>) => Promise<T>;

/** The maximum number of checkpoints kept. Each holds a copy of its keys in memory. */
const CHECKPOINTS_MAX = 100;
/** The most that a rewind writes in one revision, whose Raft entry must fit in a peer message. */
const ENTRY_MIB_MAX = 32;
const ATTEMPTS_MAX = 10;
/** How many transactions a rewind proposes together. They share a WAL write, and stay in order. */
const TXNS_AT_ONCE = 64;

export class Checkpoints implements Rewindable {
  readonly #group: CheckpointGroup;
  readonly #enqueue: Enqueue;
  /** The checkpoints by ID, least recently used first. */
  readonly #saved = new Map<string, SavedKeys>();

  constructor(group: CheckpointGroup, enqueue: Enqueue) {
    this.#group = group;
    this.#enqueue = (work) => keepingAlive(enqueue(work));
  }

  checkpoint(given: KeyScope = {}): Promise<Checkpoint> {
    return this.#enqueue(async () => {
      checkFields('checkpoint()', given, SCOPE_FIELDS);
      const scope = scopeOf('checkpoint()', given);
      const { store } = (await this.#group.currentMember('checkpoint()')).replica.view();
      const { revision } = store;
      const saved = await SavedKeys.of(store, scope);
      const id = systemRandom.u64().toString(16);
      this.#keep(id, saved);
      this.#group.calls.log.note('state', `checkpoint of revision ${revision}`);
      return { id, revision, keyCount: saved.size };
    });
  }

  rewind(checkpoint: Checkpoint | string, given: RewindOptions = {}): Promise<Rewound> {
    return this.#enqueue(async () => {
      const group = this.#group;
      const saved = this.#find(checkpoint);
      checkFields('rewind()', given, { ...SCOPE_FIELDS, revisionPerKey: 'a boolean' });
      const scope = scopeOf('rewind()', given, saved.scope);
      const reopens = group.hosts.map(({ writes }) => writes.close());
      const isQuiet = (): boolean =>
        !group.hosts.some((host) => host.writes.isBusy && hasQuorum(group, host));
      try {
        if (!isQuiet()) await group.time.during(group.poll(isQuiet));
        const { replica } = await group.currentMember('rewind()');
        const rewound = await this.#restore(replica, saved, scope, given.revisionPerKey === true);
        const counts = `${rewound.restored} restored, ${rewound.deleted} deleted`;
        group.calls.log.note('state', `rewind at revision ${rewound.revision}: ${counts}`);
        return rewound;
      } finally {
        for (const reopen of reopens) reopen();
      }
    });
  }

  /**
   * Compares the store with `saved`, and writes the difference. Clients' writes are blocked
   * meanwhile, but lease expiry and writes through a member outside this group are not. If such a
   * write commits between the comparison and the last transaction, the keys are compared again.
   */
  async #restore(
    replica: ReplicaWrites,
    saved: SavedKeys,
    scope: Scope,
    isPerKey: boolean,
  ): Promise<Rewound> {
    const counts = { restored: 0, deleted: 0 };
    const write = async (ops: readonly RequestOp[]): Promise<number> => {
      const { revision } = await commit(replica, ops);
      for (const op of ops) counts[op.request?.case === 'requestPut' ? 'restored' : 'deleted']++;
      return revision;
    };
    const writeAll = async (txns: readonly (readonly RequestOp[])[]): Promise<number> => {
      let last = 0;
      for (let from = 0; from < txns.length; from += TXNS_AT_ONCE) {
        const batch = txns.slice(from, from + TXNS_AT_ONCE).map(write);
        // Wait for the whole batch even if one write fails, because a retry compares the keys again
        // and must not miss a write that is still in flight.
        await Promise.allSettled(batch);
        last = Math.max(...(await Promise.all(batch)));
      }
      return last;
    };
    const order = isPerKey ? 'creation' : 'key';
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      const { ops, ...compared } = await saved.changes(replica.view(), scope, order);
      const expired = compared.expired.map(keyTextOf);
      if (ops.length === 0) return { revision: compared.revision, ...counts, expired };
      const txns = isPerKey ? ops.map((op) => [op]) : [ops];
      try {
        const revision = await this.#group.time.during(writeAll(txns));
        if (revision === compared.revision + txns.length) return { revision, ...counts, expired };
      } catch (error) {
        if (error !== errors.leaseNotFound && error !== errors.authOldRevision) throw error;
      }
    }
    throw new Error(
      `rewind() conflicted with other writes ${ATTEMPTS_MAX} times: ` +
        'stop the clients of members that were started separately, or exclude their keys',
    );
  }

  #find(checkpoint: Checkpoint | string): SavedKeys {
    const id: unknown = typeof checkpoint === 'string' ? checkpoint : checkpoint?.id;
    if (typeof id !== 'string') {
      const found = checkpoint instanceof Promise ? 'a promise' : shapeOf(checkpoint);
      throw new ValueError(`rewind() needs the result of checkpoint() or its id, not ${found}`);
    }
    const saved = this.#saved.get(id);
    if (saved === undefined) {
      throw new ValueError(
        `unknown checkpoint ${id}: it belongs to another store, ` +
          `or is not among the ${CHECKPOINTS_MAX} most recently used`,
      );
    }
    this.#keep(id, saved);
    return saved;
  }

  #keep(id: string, saved: SavedKeys): void {
    this.#saved.delete(id);
    const [oldest = id] = this.#saved.set(id, saved).keys();
    if (this.#saved.size > CHECKPOINTS_MAX) this.#saved.delete(oldest);
  }
}

/** Proposes an ordinary transaction as root, bypassing the limits on client requests. */
function commit(replica: ReplicaWrites, success: readonly RequestOp[]): Promise<TxnOutcome> {
  const { user: username, revision: authRevision } = replica.view().auth.root;
  return replica.proposeEncoded('normal', (id) => {
    const entry = encode(encodeInternalRaftRequest, {
      id: 0n,
      header: { id, username, authRevision },
      request: { case: 'txn', value: { compare: [], success, failure: [] } },
    });
    const mib = Math.ceil(entry.length / 2 ** 20);
    if (mib <= ENTRY_MIB_MAX) return entry;
    throw new ValueError(
      `rewind() would write ${mib} MiB in one revision, and the limit is ${ENTRY_MIB_MAX} MiB: ` +
        'rewind in parts, with the option prefixes or revisionPerKey',
    );
  });
}
