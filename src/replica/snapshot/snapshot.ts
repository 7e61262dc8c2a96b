/**
 * Sends and receives Raft snapshots. A follower that needs entries that the leader has already
 * compacted gets the leader's backend as a bbolt file. The follower loads and validates the file
 * beside its current state, and only then passes the snapshot message to Raft, so that a bad
 * snapshot changes nothing.
 *
 * `snapshot-file.ts` has the file format, and `Peers` is the transport.
 */

import { assert } from '../../base/assert.ts';
import { metaRows } from '../../base/buckets.ts';
import { closing } from '../../base/closing.ts';
import { errorMessage } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { PackedRows } from '../../base/packed-rows.ts';
import { type Disk, isDamage, type Replacement, type StagedRows } from '../../base/ports.ts';
import { reached } from '../../base/rare-states.ts';
import { orAborted } from '../../base/signals.ts';
import { hexId, type MemberId } from '../../base/types.ts';
import { isInOrder, peekHead, readInOrder } from '../../bbolt/in-order.ts';
import { openBboltFile } from '../../bbolt/reader.ts';
import { receivedFile } from '../../codec/snappb.ts';
import { effective } from '../../config/start.ts';
import { IndexBuilder } from '../../mvcc/build-index.ts';
import type { Snapshot, SnapshotMetadata } from '../../raft/messages.ts';
import type { Peers, SnapMessage } from '../../raft/peers.ts';
import type { Raft } from '../../raft/raft.ts';
import { type Member, Members, parseMembershipStore } from '../apply/members.ts';
import { openState } from '../apply/open-state.ts';
import { type GetRow, positionRows, receivedRow, storedNumber } from '../apply/position.ts';
import type { StateMachine } from '../apply/state-machine.ts';
import type { BootstrapOptions } from '../bootstrap/bootstrap.ts';
import type { Durability, ReceivedSnapshot } from '../durability.ts';
import { leavingVoterRows } from '../leaving-voters.ts';
import { openPeerSnapshot, type PeerSnapshot, type RowLoad, replaceRows } from './snapshot-file.ts';
import { REQUEST_TERM } from './snapshot-request.ts';

/**
 * As in etcd, the leader delays compacting its Raft log for this long after it has sent a snapshot.
 * The receiver needs the entries that follow the snapshot, and would otherwise need another one.
 */
const KEEP_LOG_MS = 30_000;
/**
 * After this many consecutive failures to send a snapshot to a peer, each further attempt must wait
 * `RETRY_MS` from the last failure.
 */
const ATTEMPTS_BEFORE_BACKOFF = 5;
const RETRY_MS = 5000;
/** The count of failed snapshot transfers to a peer is reset this long after the last failure. */
const FAILURE_RESET_MS = 60_000;

export class Snapshots {
  readonly #options: ReceiveOptions;
  readonly #peers: Pick<Peers, 'sendSnapshot'>;
  readonly #durability: Pick<Durability, 'state' | 'flush'>;
  readonly #stopping: AbortSignal;
  readonly #sending = new Set<MemberId>();
  readonly #transfers = new Set<Promise<void>>();
  readonly #failures = new Map<MemberId, { readonly count: number; readonly atMs: number }>();
  #keepLogUntilMs = 0;
  #receiving = false;
  #incoming: ReceivedSnapshot | null = null;

  constructor(
    options: ReceiveOptions,
    peers: Pick<Peers, 'sendSnapshot'>,
    durability: Pick<Durability, 'state' | 'flush'>,
    stopping: AbortSignal,
  ) {
    this.#options = options;
    this.#peers = peers;
    this.#durability = durability;
    this.#stopping = stopping;
  }

  /**
   * Compacts the in-memory Raft log, in batches rather than after every entry. As in etcd, recent
   * entries are kept so that a slow follower can catch up without a snapshot. While a snapshot is
   * being sent or was just sent, its receiver needs the entries after it, so entries are then
   * dropped only if the log exceeds `raftLogBytesAwaitedMax` bytes.
   */
  trimLog(raft: Raft): void {
    const { snapshotCatchupEntries: catchUpEntries, snapshotCount } = this.#options.config;
    const { raftLogBytesAwaitedMax, raftLogStepEntries } = limits;
    const bytesMax = raft.isSingleMember ? limits.raftLogBytesAloneMax : limits.raftLogBytesMax;
    const kept = this.#durability.state.appliedIndex - raft.firstIndex;
    // `step` is how many surplus entries must accumulate before the log is compacted. etcd compacts
    // its log every --snapshot-count entries, so a small value of that flag lowers `step` to match.
    const step = Math.min(raftLogStepEntries, snapshotCount || raftLogStepEntries);
    const isLong = kept >= catchUpEntries + step;
    if (!isLong && raft.logBytes <= bytesMax) return;
    if (this.#needsLog) raft.trimLog(Number.POSITIVE_INFINITY, raftLogBytesAwaitedMax);
    else raft.trimLog(catchUpEntries, bytesMax);
  }

  /** Whether a snapshot is being sent or was just sent, so its receiver needs later entries. */
  get #needsLog(): boolean {
    return this.#sending.size > 0 || this.#options.clock.monotonic() < this.#keepLogUntilMs;
  }

  /**
   * Sends a snapshot whose index is at least that in `message`, and resolves to whether it was
   * delivered. Returns `null` instead of a promise if a snapshot is already being sent to that
   * peer. Rejects on a fatal disk error.
   */
  send(message: SnapMessage): Promise<boolean> | null {
    const { to } = message;
    if (this.#sending.has(to)) return null;
    if (this.#sending.size >= limits.snapshotsInflightMax) return Promise.resolve(false);
    const { clock } = this.#options;
    const nowMs = clock.monotonic();
    for (const [id, { atMs }] of this.#failures)
      if (nowMs - atMs > FAILURE_RESET_MS) this.#failures.delete(id);
    // Back off after repeated failures. Raft asks for the snapshot again with every heartbeat, and
    // each attempt may read the whole backend.
    const { count = 0, atMs = 0 } = this.#failures.get(to) ?? {};
    if (count >= ATTEMPTS_BEFORE_BACKOFF && nowMs - atMs < RETRY_MS) return Promise.resolve(false);
    this.#sending.add(to);
    const sent = this.#send(message).finally(() => this.#sending.delete(to));
    this.#track(
      sent.then((isSent) => {
        if (isSent) this.#failures.delete(to);
        else this.#failures.set(to, { count: count + 1, atMs: clock.monotonic() });
      }),
    );
    return sent;
  }

  /**
   * Receives a snapshot from a peer, as the transport's `PeerEvents.snapshot` handler. `body` is
   * the bbolt file. Once that is loaded and validated, `offer` is called, which must pass the
   * message to Raft and return whether Raft accepted it. If not, the loaded data is discarded.
   */
  receive(
    message: SnapMessage,
    body: AsyncIterable<Uint8Array>,
    offer: () => boolean,
  ): Promise<void> {
    if (this.#receiving) return Promise.reject(new Error('another snapshot is being received'));
    this.#receiving = true;
    const received = this.#receive(message, body, offer);
    this.#track(received);
    return received;
  }

  async #receive(
    message: SnapMessage,
    body: AsyncIterable<Uint8Array>,
    offer: () => boolean,
  ): Promise<void> {
    const { state } = this.#durability;
    try {
      const incoming = await loadPeerSnapshot(this.#options, state, message, body, this.#stopping);
      this.#incoming = incoming;
      if (!this.#stopping.aborted && offer()) return;
      this.#incoming = null;
      await incoming.replacement.discard();
    } finally {
      this.#receiving = this.#incoming !== null;
    }
  }

  /**
   * Hands over the snapshot that `receive` has loaded, when Raft asks for it to be installed.
   * `metadata` is from Raft's request, and must have the same index as the loaded snapshot.
   */
  take(metadata: SnapshotMetadata): ReceivedSnapshot {
    const incoming = this.#incoming;
    assert(incoming !== null, 'Raft only takes a snapshot that was received');
    assert(
      incoming.state.appliedIndex === metadata.index,
      'Raft takes the snapshot that was offered',
    );
    this.#incoming = null;
    return incoming;
  }

  /** Reports that the snapshot is installed, so that another can be received. */
  installed(): void {
    this.#receiving = false;
  }

  /** Waits for all transfers, and discards a received snapshot that was not installed. */
  async close(): Promise<void> {
    while (this.#transfers.size > 0) await Promise.all(this.#transfers);
    await this.#incoming?.replacement.discard();
  }

  async #send(message: SnapMessage): Promise<boolean> {
    const { engine, clock, yieldToLoop } = this.#options;
    const stopping = this.#stopping;
    const pace = async (): Promise<void> => {
      await yieldToLoop();
      stopping.throwIfAborted();
    };
    let opened: PeerSnapshot;
    try {
      await this.#durability.flush();
      opened = await openPeerSnapshot(
        engine,
        pace,
        this.#options.v2,
        message.term === REQUEST_TERM,
      );
    } catch (error) {
      // If the backend is corrupt, fail only this transfer and not the member. The backend has
      // already reported the corruption, and the member may be able to keep serving.
      if (stopping.aborted || isDamage(error)) return false;
      throw error;
    }
    const { metadata, membership, image } = opened;
    // Give up if the backend is behind the requested index. Also give up if it has applied entries
    // of a later term than the message's, which means that this leader was deposed while it waited
    // for the backend to be written to disk. That check does not apply to a snapshot that a peer
    // requested to repair its backend, because such a message always has the placeholder term
    // `REQUEST_TERM`.
    const isDeposed = message.term !== REQUEST_TERM && metadata.term > message.term;
    if (isDeposed) reached('the sender of a snapshot is deposed during its flush');
    if (metadata.index < message.snapshot.metadata.index || isDeposed) {
      await image.close();
      return false;
    }
    const snapshot = { metadata, data: membership };
    const isSent = await this.#peers.sendSnapshot({ ...message, snapshot }, image, stopping);
    if (isSent) this.#keepLogUntilMs = clock.monotonic() + KEEP_LOG_MS;
    return isSent;
  }

  /**
   * Registers a snapshot transfer, so that `close` can wait for it to finish. A rejection of `work`
   * is ignored here, and must be handled by the code that started the transfer.
   */
  #track(work: Promise<unknown>): void {
    const settled = work.then(
      () => void this.#transfers.delete(settled),
      () => void this.#transfers.delete(settled),
    );
    this.#transfers.add(settled);
  }
}

export type ReceiveOptions = Omit<BootstrapOptions, 'rows' | 'start' | 'observer'>;

const RECEIVED_FILE = /^[0-9a-f]{16}\.snap\.db$/;

/**
 * Loads a received snapshot into a `Replacement`, validates it, and opens a state machine over it,
 * all without changing the current state `former`. Installing the snapshot afterwards takes only
 * one small synced write and a pointer swap.
 *
 * Invariants: an unusable snapshot leaves no file or rows behind, and the next start removes
 * whatever a crash leaves. Both state machines are in memory at once, but only a few MiB of the
 * file's contents are.
 *
 * Rejects with the reason if the snapshot is unusable, and the caller must then close `body`. Calls
 * must not overlap.
 */
export async function loadPeerSnapshot(
  options: ReceiveOptions,
  former: StateMachine,
  message: SnapMessage,
  body: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): Promise<ReceivedSnapshot> {
  const { disk, engine } = options;
  const { metadata } = message.snapshot;
  await removeReceived(options);
  let replacement: Replacement | null = null;
  let isReceived = false;
  try {
    // This function yields to the event loop, and also checks `signal` while the snapshot is being
    // loaded. The new state machine keeps calling the function afterwards, so it must then ignore
    // `signal`. Otherwise aborting the finished transfer would make the state machine's later work
    // fail.
    const yieldToLoop = async (): Promise<void> => {
      await options.yieldToLoop();
      if (!isReceived) signal.throwIfAborted();
    };
    const index = new IndexBuilder();
    const load = { records: (rows: PackedRows) => index.addImported(rows), yieldToLoop };
    const { head, all } = await peekHead(untilAborted(body, signal));
    if (isInOrder(head))
      replacement = await replaceRows(engine, { ...load, items: readInOrder(all) });
    else {
      const path = `${snapDirOf(options)}/${receivedFile(metadata)}`;
      await store(disk, path, all);
      replacement = await loadFile(options, path, load);
    }
    checkPosition((key) => replacement?.get(key) ?? null, metadata);
    const rows = await former.rows.over(replacement);
    await reconcileMembers(rows, message.snapshot);
    await options.v2?.restore(rows, message.snapshot, yieldToLoop);
    await rows.flush(positionRows(metadata));
    await replacement.write([
      receivedRow(metadata.index),
      ...leavingVoterRows(message.snapshot.data),
    ]);
    const state = await openState({ ...options, yieldToLoop }, rows, index, former);
    await removeReceived(options);
    isReceived = true;
    return { state, replacement };
  } catch (cause) {
    await replacement?.discard();
    await removeReceived(options);
    if (signal.aborted) throw signal.reason;
    const reason = errorMessage(cause);
    throw new Error(`the snapshot at index ${metadata.index} cannot be used: ${reason}`, { cause });
  }
}

/** Deletes the temporary files of received snapshots, including any left by a crash. */
export async function removeReceived(options: ReceiveOptions): Promise<void> {
  const { disk } = options;
  const dir = snapDirOf(options);
  for (const name of await disk.list(dir)) {
    if (RECEIVED_FILE.test(name)) await disk.remove(`${dir}/${name}`);
  }
}

/**
 * Writes a received snapshot to a temporary file. The file need not survive a crash, but it is
 * synced anyway, because only fsync reveals write errors of the device. It is synced in parts as it
 * grows, so that WAL syncs do not have to wait behind one large fsync.
 */
async function store(disk: Disk, path: string, body: AsyncIterable<Uint8Array>): Promise<void> {
  await using file = closing(await disk.open(path, 'create'));
  let bytes = 0;
  let synced = 0;
  for await (const chunk of body) {
    file.write(bytes, chunk);
    bytes += chunk.length;
    if (bytes - synced < limits.snapshotUnsyncedBytesMax) continue;
    await file.sync();
    synced = bytes;
  }
  await file.sync();
}

async function* untilAborted(
  body: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  const chunks = body[Symbol.asyncIterator]();
  for (;;) {
    const chunk = await orAborted(chunks.next(), signal);
    if (chunk.done === true) return;
    yield chunk.value;
  }
}

function snapDirOf({ config }: ReceiveOptions): string {
  return effective(config).snapDir;
}

async function loadFile(
  { engine, disk }: ReceiveOptions,
  path: string,
  load: Omit<RowLoad, 'items'>,
): Promise<Replacement> {
  await using file = closing(await disk.open(path, 'read'));
  return await replaceRows(engine, { ...load, items: (await openBboltFile(file)).all() });
}

function checkPosition(get: GetRow, { index, term }: SnapshotMetadata): void {
  const found = storedNumber(get, metaRows.consistentIndex);
  if (found !== index) throw new Error(`its applied index is ${found}`);
  // The term in the file's `meta` bucket may be lower than the snapshot's, so only a higher one is
  // an error. etcd 3.4 never updates that key, but may have an old value in it from a snapshot that
  // it received from a newer member.
  const foundTerm = storedNumber(get, metaRows.term);
  if (foundTerm > term) throw new Error(`its last entry has term ${foundTerm}, not ${term}`);
}

/**
 * Makes the member table of a received snapshot match the Raft configuration in its metadata. A
 * snapshot lists the members twice: in the bbolt file, and in the v2 store JSON in the message's
 * `data`. The JSON takes precedence, because the file can be out of date. A file from etcd 3.4 may
 * list members from before a restore, and a file from 3.5 may lack every change to a member since
 * it was added.
 *
 * Throws if neither the file nor `data` has exactly the members of the configuration.
 */
export async function reconcileMembers(
  rows: StagedRows,
  { metadata: { confState }, data }: Snapshot,
): Promise<void> {
  const table = await Members.open(rows, { learnersMax: 0 });
  const ids = new Set([...confState.voters, ...confState.learners, ...confState.learnersNext]);
  const inFile = { members: table.list(), removed: table.removed() };
  const found = [parseMembershipStore(data), inFile].find((one) => hasExactly(one.members, ids));
  if (found === undefined) {
    throw new Error(`its members are ${namesOf(inFile.members)}, but Raft expects ${namesIn(ids)}`);
  }
  table.adopt(found, confState);
}

function hasExactly(members: readonly Member[], ids: ReadonlySet<MemberId>): boolean {
  return members.length === ids.size && members.every(({ id }) => ids.has(id));
}

function namesOf(members: readonly Member[]): string {
  return namesIn(members.map(({ id }) => id));
}

function namesIn(ids: Iterable<MemberId>): string {
  return `[${[...ids].map(hexId).join(' ')}]`;
}
