/**
 * Whole states on their way between members, in both directions. A member that lacks entries which
 * its leader has dropped gets the leader's state as a file; it loads the file aside, and only when
 * nothing can be wrong with it any more does its Raft hear of it.
 *
 * It refuses to know how a state looks (`snapshot-file.ts`), and how it travels (`peers`).
 */

import { assert } from '../base/assert.ts';
import { metaRows } from '../base/buckets.ts';
import { limits } from '../base/limits.ts';
import { type Disk, isDamage, type Replacement, type Row, type StagedRows } from '../base/ports.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { beginOf, isInOrder, readInOrder } from '../bbolt/in-order.ts';
import { openBboltFile } from '../bbolt/source.ts';
import { receivedFile } from '../codec/snappb.ts';
import { effective } from '../config/start.ts';
import { IndexBuilder } from '../mvcc/build-index.ts';
import type { Snapshot, SnapshotMetadata } from '../raft/messages.ts';
import type { Peers, SnapMessage } from '../raft/peers.ts';
import type { BootstrapOptions } from './bootstrap.ts';
import type { Durability, IncomingState } from './durability.ts';
import { type Member, Members, parseMembershipStore } from './members.ts';
import { openState } from './open-state.ts';
import { type GetRow, positionRows, receivedRow, storedNumber } from './position.ts';
import { type OpenedState, openStateImage, type RowLoad, replaceRows } from './snapshot-file.ts';
import { REQUEST_TERM } from './snapshot-request.ts';
import type { StateMachine } from './state-machine.ts';

/** etcd: how long after a state was sent the entries behind it are kept. */
const KEEP_LOG_MS = 30_000;
/** After so many failures in a row, a member gets a snapshot only once per `RETRY_MS`. */
const PROMPT_ATTEMPTS = 5;
const RETRY_MS = 5000;
/** A failure that long ago no longer counts. */
const FORGET_MS = 60_000;

export class Snapshots {
  readonly #options: BootstrapOptions;
  readonly #peers: Pick<Peers, 'sendSnapshot'>;
  readonly #durability: Pick<Durability, 'state' | 'flush'>;
  readonly #stopping: AbortSignal;
  readonly #sending = new Set<MemberId>();
  readonly #underWay = new Set<Promise<void>>();
  readonly #failures = new Map<MemberId, { readonly count: number; readonly atMs: number }>();
  #keepLogUntilMs = 0;
  #receiving = false;
  #incoming: IncomingState | null = null;

  constructor(
    options: BootstrapOptions,
    peers: Pick<Peers, 'sendSnapshot'>,
    durability: Pick<Durability, 'state' | 'flush'>,
    stopping: AbortSignal,
  ) {
    this.#options = options;
    this.#peers = peers;
    this.#durability = durability;
    this.#stopping = stopping;
  }

  /** etcd: a member that takes a state, or has just done so, will need the entries behind it. */
  get needsLog(): boolean {
    return this.#sending.size > 0 || this.#options.clock.monotonic() < this.#keepLogUntilMs;
  }

  /**
   * Sends the state at `message`'s position or a later one; false: it did not arrive. `null`: one
   * is on its way there already. Rejects when the disk fails.
   */
  send(message: SnapMessage): Promise<boolean> | null {
    const { to } = message;
    if (this.#sending.has(to)) return null;
    if (this.#sending.size >= limits.statesSentMax) return Promise.resolve(false);
    const { clock } = this.#options;
    const nowMs = clock.monotonic();
    for (const [id, { atMs }] of this.#failures)
      if (nowMs - atMs > FORGET_MS) this.#failures.delete(id);
    // Raft asks again with every heartbeat, and each attempt may read the whole backend.
    const { count = 0, atMs = 0 } = this.#failures.get(to) ?? {};
    if (count >= PROMPT_ATTEMPTS && nowMs - atMs < RETRY_MS) return Promise.resolve(false);
    this.#sending.add(to);
    const sent = this.#send(message).finally(() => this.#sending.delete(to));
    this.#keep(
      sent.then((isSent) => {
        if (isSent) this.#failures.delete(to);
        else this.#failures.set(to, { count: count + 1, atMs: clock.monotonic() });
      }),
    );
    return sent;
  }

  /**
   * For `PeerEvents.snapshot`. `offer` gives the message to Raft once nothing can be wrong with the
   * state any more; true: Raft wants it.
   */
  receive(
    message: SnapMessage,
    body: AsyncIterable<Uint8Array>,
    offer: () => boolean,
  ): Promise<void> {
    if (this.#receiving) return Promise.reject(new Error('another snapshot is being received'));
    this.#receiving = true;
    const received = this.#receive(message, body, offer);
    this.#keep(received);
    return received;
  }

  async #receive(
    message: SnapMessage,
    body: AsyncIterable<Uint8Array>,
    offer: () => boolean,
  ): Promise<void> {
    const { state } = this.#durability;
    try {
      const incoming = await receiveState(this.#options, state, message, body, this.#stopping);
      this.#incoming = incoming;
      if (!this.#stopping.aborted && offer()) return;
      this.#incoming = null;
      await incoming.replacement.discard();
    } finally {
      this.#receiving = this.#incoming !== null;
    }
  }

  /** Raft wants the state at `metadata` installed: it is the one that was offered. */
  take(metadata: SnapshotMetadata): IncomingState {
    const incoming = this.#incoming;
    assert(incoming !== null, 'Raft only takes a snapshot that was received');
    assert(
      incoming.state.appliedIndex === metadata.index,
      'Raft takes the snapshot that was offered',
    );
    this.#incoming = null;
    return incoming;
  }

  /** What was taken is this member's state; the next one may come. */
  installed(): void {
    this.#receiving = false;
  }

  /** Everything that was under way has ended. */
  async close(): Promise<void> {
    while (this.#underWay.size > 0) await Promise.all(this.#underWay);
    await this.#incoming?.replacement.discard();
  }

  async #send(message: SnapMessage): Promise<boolean> {
    const { engine, clock, breathe } = this.#options;
    const stopping = this.#stopping;
    const pace = async (): Promise<void> => {
      await breathe();
      stopping.throwIfAborted();
    };
    let opened: OpenedState;
    try {
      await this.#durability.flush();
      opened = await openStateImage(engine, pace, this.#options.v2, message.term === REQUEST_TERM);
    } catch (error) {
      // The engine has reported its damage, and the member may be able to keep serving.
      if (stopping.aborted || isDamage(error)) return false;
      throw error;
    }
    const { metadata, membership, image } = opened;
    // The member is ending, and the flush was not carried out; or it took so long that another
    // leader's entries were applied, and a state of that term is not this member's to send.
    const isDeposed = message.term !== REQUEST_TERM && metadata.term > message.term;
    if (metadata.index < message.snapshot.metadata.index || isDeposed) {
      await image.close();
      return false;
    }
    const snapshot = { metadata, data: membership };
    const isSent = await this.#peers.sendSnapshot({ ...message, snapshot }, image, stopping);
    if (isSent) this.#keepLogUntilMs = clock.monotonic() + KEEP_LOG_MS;
    return isSent;
  }

  /** Who asked hears of what fails; `close` only has to know that it is over. */
  #keep(work: Promise<unknown>): void {
    const over = work.then(
      () => void this.#underWay.delete(over),
      () => void this.#underWay.delete(over),
    );
    this.#underWay.add(over);
  }
}

export type ReceiveOptions = Omit<BootstrapOptions, 'rows' | 'start' | 'observer'>;

/** Of the names of such files. */
const RECEIVED_FILE = /^[0-9a-f]{16}\.snap\.db$/;

/**
 * A state that another member sends is stored, looked into, and loaded into a replacement of the
 * engine's rows, with a state machine over it, before this member changes in any way. So everything
 * that can be wrong with it is found first; then the switch is one small synced write, and an
 * exchange of what lies in memory, in one step.
 *
 * Invariants: a state that cannot be used leaves neither file nor rows behind, and one that a crash
 * interrupted leaves nothing that the next start does not remove; memory holds the new index beside
 * the old one and a few MiB of rows, however large the file is.
 *
 * Rejects when the state cannot be used; the error says why. One at a time. Whoever gave the body
 * ends it then.
 */
export async function receiveState(
  options: ReceiveOptions,
  former: StateMachine,
  message: SnapMessage,
  body: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): Promise<IncomingState> {
  const { disk, engine } = options;
  const { metadata } = message.snapshot;
  await removeReceived(options);
  let replacement: Replacement | null = null;
  let isReceived = false;
  try {
    // The state keeps this, and outlives the signal.
    const breathe = async (): Promise<void> => {
      await options.breathe();
      if (!isReceived) signal.throwIfAborted();
    };
    const index = new IndexBuilder();
    const load = { record: (row: Row) => index.add(row), breathe };
    const { head, all } = await beginOf(untilAborted(body, signal));
    if (isInOrder(head))
      replacement = await replaceRows(engine, { ...load, items: readInOrder(all) });
    else {
      const path = `${folderOf(options)}/${receivedFile(metadata)}`;
      await store(disk, path, all);
      replacement = await loadFile(options, path, load);
    }
    checkPosition((key) => replacement?.get(key) ?? null, metadata);
    const rows = await former.rows.over(replacement);
    await reconcileMembers(rows, message.snapshot);
    await options.v2?.restore(rows, message.snapshot, breathe);
    await rows.flush(positionRows(metadata));
    await replacement.write([receivedRow(metadata.index)]);
    const state = await openState({ ...options, breathe }, rows, index, former);
    await removeReceived(options);
    isReceived = true;
    return { state, replacement };
  } catch (cause) {
    await replacement?.discard();
    await removeReceived(options);
    if (signal.aborted) throw signal.reason;
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new Error(`the snapshot at index ${metadata.index} cannot be used: ${reason}`, { cause });
  }
}

/** What a life that was interrupted has left in the folder. */
export async function removeReceived(options: ReceiveOptions): Promise<void> {
  const { disk } = options;
  const dir = folderOf(options);
  for (const name of await disk.list(dir)) {
    if (RECEIVED_FILE.test(name)) await disk.remove(`${dir}/${name}`);
  }
}

/**
 * Nothing relies on the file after a crash. It is synced all the same, as a device that fails tells
 * of it there, and in portions, so that the log's own syncs need not wait for the whole of it.
 */
async function store(disk: Disk, path: string, body: AsyncIterable<Uint8Array>): Promise<void> {
  const file = await disk.open(path, 'create');
  try {
    let bytes = 0;
    let synced = 0;
    for await (const piece of body) {
      file.write(bytes, piece);
      bytes += piece.length;
      if (bytes - synced < limits.stateUnsyncedBytesMax) continue;
      await file.sync();
      synced = bytes;
    }
    await file.sync();
  } finally {
    await file.close();
  }
}

async function* untilAborted(
  body: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  const pieces = body[Symbol.asyncIterator]();
  for (;;) {
    const piece = await orAborted(pieces.next(), signal);
    if (piece.done === true) return;
    yield piece.value;
  }
}

function orAborted<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal.reason);
    if (signal.aborted) abort();
    signal.addEventListener('abort', abort, { once: true });
    promise.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort));
  });
}

function folderOf({ config }: ReceiveOptions): string {
  return effective(config).snapDir;
}

async function loadFile(
  { engine, disk }: ReceiveOptions,
  path: string,
  load: Omit<RowLoad, 'items'>,
): Promise<Replacement> {
  const file = await disk.open(path, 'read');
  try {
    return await replaceRows(engine, { ...load, items: (await openBboltFile(file)).all() });
  } finally {
    await file.close();
  }
}

function checkPosition(get: GetRow, { index, term }: SnapshotMetadata): void {
  const found = storedNumber(get, metaRows.consistentIndex);
  if (found !== index) throw new Error(`its applied index is ${found}`);
  // etcd: 3.4 stores no term, and for good keeps the one of a state that it was sent itself.
  const foundTerm = storedNumber(get, metaRows.term);
  if (foundTerm > term) throw new Error(`its last entry has term ${foundTerm}, not ${term}`);
}

/**
 * Who the members are in a state that was received. Raft's configuration in the message decides;
 * the file says what their URLs and names are. etcd: files of 3.4 may still hold members of a
 * cluster that they were once restored from, and up to 3.5 a learner that was promoted may have
 * stayed one in the file; the message then says it right, in the v2 store's JSON.
 *
 * Throws when neither the file nor the message knows the members of the configuration.
 */
export async function reconcileMembers(
  rows: StagedRows,
  { metadata, data }: Snapshot,
): Promise<void> {
  const table = await Members.open(rows, { learnersMax: 0 });
  const learners = new Set([...metadata.confState.learners, ...metadata.confState.learnersNext]);
  const ids = new Set([...metadata.confState.voters, ...learners]);
  const asConfigured = (member: Member): Member => ({
    ...member,
    isLearner: learners.has(member.id),
  });
  if (agree(table.list(), ids)) {
    const members = table.list();
    if (members.every(({ id, isLearner }) => isLearner === learners.has(id))) return;
    table.replace(members.map(asConfigured), table.removed());
    return;
  }
  const told = data.length === 0 ? null : parseMembershipStore(data);
  if (told === null || !agree(told.members, ids)) {
    const found = namesOf(table.list());
    throw new Error(`its members are ${found}, but Raft expects ${namesIn(ids)}`);
  }
  table.replace(told.members.map(asConfigured), told.removed);
}

function agree(members: readonly Member[], ids: ReadonlySet<MemberId>): boolean {
  return members.length === ids.size && members.every(({ id }) => ids.has(id));
}

function namesOf(members: readonly Member[]): string {
  return namesIn(members.map(({ id }) => id));
}

function namesIn(ids: Iterable<MemberId>): string {
  return `[${[...ids].map(hexId).join(' ')}]`;
}
