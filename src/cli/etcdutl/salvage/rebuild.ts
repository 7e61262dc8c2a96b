/** Builds the state that a salvage writes, from the backend and the WAL or from the WAL alone. */

import { dirname } from 'node:path';
import { ROOT } from '../../../auth/auth-store.ts';
import { metaRows } from '../../../base/buckets.ts';
import { closing } from '../../../base/closing.ts';
import type { Engine } from '../../../base/ports.ts';
import { finish } from '../../../base/steps.ts';
import { EMPTY_KEY, hexId, type Key, type LeaseId } from '../../../base/types.ts';
import { configFromOptions } from '../../../config/options.ts';
import { silentLog } from '../../../log/log.ts';
import { openAuth } from '../../../member/auth-providers.ts';
import { FROM_KEY } from '../../../mvcc/key-range.ts';
import { encodeCompactRevision } from '../../../mvcc/record.ts';
import { systemClock, yieldToLoop } from '../../../platform/clock.ts';
import { systemDisk } from '../../../platform/disk.ts';
import { systemRandom } from '../../../platform/random.ts';
import { memberIds } from '../../../raft/membership.ts';
import { readDigest } from '../../../repair/digest-file.ts';
import { entryProblem } from '../../../replica/apply/entry.ts';
import { openState } from '../../../replica/apply/open-state.ts';
import { flushState, type Rebuilding } from '../../../replica/apply/replay.ts';
import type { StateDigest } from '../../../replica/apply/state-digest.ts';
import type { StateMachine } from '../../../replica/apply/state-machine.ts';
import { deleteKeys } from '../../../replica/apply/txn.ts';
import { hasMarker } from '../../../replica/data-loss/markers.ts';
import { RowTable } from '../../../storage/rows.ts';
import { RECREATED_TTL_SECONDS } from '../rewind.ts';
import { CatchUp } from './catch-up.ts';
import { type Loaded, type LoadOptions, load, recreateLeases } from './load.ts';
import { DELETED, Losses } from './losses.ts';
import { readWalTail, type WalTail } from './wal-tail.ts';
import { agrees } from './whole-wal.ts';

interface RebuildOptions extends LoadOptions {
  readonly dataDir: string;
  readonly walDir: string;
  /** Creates a scratch engine. The caller of `rebuild` closes it. */
  readonly newEngine: () => Promise<Engine>;
}

type RebuildPorts = Omit<Rebuilding, 'engine' | 'state'>;

/** The salvaged state after the WAL has been replayed, but before lost keys are removed from it. */
interface Draft {
  readonly source: 'backend' | 'wal';
  readonly target: Rebuilding;
  readonly catchUp: CatchUp;
  readonly losses: Losses;
  readonly recreated: readonly LeaseId[];
  readonly digest: StateDigest | null;
}

export async function rebuild(options: RebuildOptions) {
  const { config } = configFromOptions({ dataDir: options.dataDir });
  const auth = openAuth(config, systemClock, silentLog());
  const system = { clock: systemClock, random: systemRandom, yieldToLoop, disk: systemDisk };
  const world = { ...system, config, auth, space: () => true, signal: options.signal };
  await using _passwords = closing(auth.passwords);
  const loaded = await load(options, await options.newEngine());
  const digest = await readDigest(dirname(options.database));
  const draft =
    (await fromWholeWal(options, world, loaded, digest)) ??
    (await fromBackend(options, world, loaded, digest));
  return await finishDraft(draft, options);
}

async function fromBackend(
  options: RebuildOptions,
  world: RebuildPorts,
  loaded: Loaded,
  digest: StateDigest | null,
): Promise<Draft> {
  const { engine, rows, index, losses, applied } = loaded;
  const recreated = await recreateLeases(loaded);
  const target = { ...world, engine, state: await openState(world, rows, index) };
  const catchUp = new CatchUp(target, losses, loaded.revision !== null);
  const draft = { source: 'backend', target, catchUp, losses, recreated, digest } as const;
  const doubt = applied.isExact ? null : 'it is not known whether the backend has applied a write';
  await applyTail(draft, await readWalTail(options.walDir, applied), doubt, options);
  return draft;
}

/**
 * Rebuilds the state from the WAL alone. Returns `null` if the backend is undamaged, if the WAL is
 * incomplete, or if the replay contradicts the backend.
 */
async function fromWholeWal(
  options: RebuildOptions,
  world: RebuildPorts,
  loaded: Loaded,
  digest: StateDigest | null,
): Promise<Draft | null> {
  const { damage, applied } = loaded;
  if (damage.gaps.length + damage.rows.length === 0) return null;
  const wal = await readWalTail(options.walDir, { index: 0, term: 0, isReceived: false });
  const compared = applied.isExact ? applied.index : Math.max(applied.index, wal.commit);
  if (wal.problem !== null || wal.entries.length < compared) return null;
  const engine = await options.newEngine();
  const target = { ...world, engine, state: await openState(world, await RowTable.open(engine)) };
  const losses = new Losses();
  const catchUp = new CatchUp(target, losses, true);
  const draft = { source: 'wal', target, catchUp, losses, recreated: [], digest } as const;
  for (const entry of wal.entries.slice(0, compared)) {
    await catchUp.apply(entry);
    if (contradictsDigest(draft)) return null;
  }
  if (!(await agrees(target.state, loaded))) return null;
  await applyTail(draft, { ...wal, entries: wal.entries.slice(compared) }, null, options);
  return draft;
}

/** Applies the entries of `tail`. If `doubt` is set, skips them all with that as the reason. */
async function applyTail(
  draft: Draft,
  tail: WalTail,
  doubt: string | null,
  { keepUncertain }: RebuildOptions,
): Promise<void> {
  const { target, catchUp, losses } = draft;
  const { state } = target;
  let reason = doubt;
  const lastIndex = tail.entries.at(-1)?.index ?? state.appliedIndex;
  let problem = tail.problem;
  if (lastIndex < (draft.digest?.index ?? 0)) problem ??= 'the WAL ends before an applied entry';
  // Collects the changes of entries that are applied but may not be committed. They join `losses`
  // only at the end, because later entries that depend on them would otherwise be skipped.
  const uncommitted = new Losses();
  const lister = new CatchUp(target, uncommitted, true);
  for (const entry of tail.entries) {
    // In a one-member cluster every entry in the WAL is committed, even beyond the stored commit
    // index, which is updated only with the next append.
    const isAlone = memberIds(state.confState).length === 1 && !losses.has('member');
    if (reason === null && entry.index > tail.commit && !isAlone) {
      // The stored commit index can lag, so this entry may be committed and acknowledged.
      if (keepUncertain && entryProblem(entry) === null) lister.skip(entry, UNCOMMITTED);
      else reason = UNCOMMITTED;
    }
    if (reason === null) await catchUp.apply(entry);
    else catchUp.skip(entry, reason);
    if (contradictsDigest(draft)) problem ??= 'replaying the WAL does not give the recorded state';
  }
  for (const loss of uncommitted.list()) {
    if (loss.kind === 'key' && loss.name !== null) losses.doubtKey(loss.name as Key, loss.reason);
    else losses.add(loss.kind, loss.name, loss.reason, loss.state);
  }
  if (tail.isTorn) losses.doubtEveryKind(TORN);
  if (await hasMarker(target, 'wal-lost')) problem = 'the member had lost entries';
  if (problem === null) return;
  for (const entry of tail.later) catchUp.skip(entry, problem);
  finish(
    state.store.visitRange(EMPTY_KEY, FROM_KEY, ({ key }) => {
      losses.doubtKey(key, problem);
      return true;
    }),
  );
  losses.doubtEveryKind(`later changes are unknown: ${problem}`);
}

/**
 * Whether the replay's revision differs from the one that the member recorded at the same applied
 * index. That can happen if the member ran a release that applied the entries differently.
 */
function contradictsDigest({ target: { state }, catchUp, digest }: Draft): boolean {
  if (state.appliedIndex !== digest?.index || catchUp.missedRevisions > 0) return false;
  return state.store.revision !== digest.totals['revision'];
}

const UNCOMMITTED = 'a write may or may not be committed';
const TORN =
  'the last append to the WAL is incomplete. If a crash interrupted it, nothing is lost; ' +
  'if it was damaged later, its changes are missing';

async function finishDraft(draft: Draft, { keepUncertain, signal }: RebuildOptions) {
  const { source, target, catchUp, losses } = draft;
  const { engine, state } = target;
  const { store, rows } = state;
  removeLost(state, draft, keepUncertain);
  keepAuthOn(state, draft);
  let { revision } = store;
  if (losses.isHistoryBroken) {
    store.compact(revision);
    await store.runCompaction(yieldToLoop, signal);
    signal.throwIfAborted();
    // Skip the revisions that the replay may have missed, since clients may have seen them.
    revision += catchUp.missedRevisions;
    rows.put(metaRows.scheduledCompactRev, encodeCompactRevision(revision));
    rows.put(metaRows.finishedCompactRev, encodeCompactRevision(revision));
  }
  await flushState(state);
  const hasHistory = !losses.isHistoryBroken;
  return { engine, source, keys: store.keyCount, revision, hasHistory, losses: losses.list() };
}

function removeLost(
  state: StateMachine,
  { losses, recreated }: Draft,
  keepUncertain: boolean,
): void {
  const { store, lessor } = state;
  const keys: Key[] = [];
  for (const [key, loss] of losses.keys) {
    const isKept = keepUncertain && loss.state === 'uncertain';
    if (!isKept && store.get(key) !== null) keys.push(key);
    if (loss === DELETED) losses.keys.delete(key);
  }
  if (keys.length > 0) {
    losses.isHistoryBroken = true;
    finish(deleteKeys(keys.sort(), state));
  }
  if ([...losses.guessedKeys].some((key) => !losses.keys.has(key))) {
    losses.add(
      'key',
      null,
      'a damaged record seems to be of a key that was written again',
      'uncertain',
    );
  }
  for (const id of recreated) {
    const attached = lessor.get(id)?.keys.size;
    if (attached === 0) lessor.revoke(id);
    else if (attached !== undefined) {
      losses.add('lease', hexId(id), `recreated with a TTL of ${RECREATED_TTL_SECONDS} seconds`);
    }
  }
}

/** Safety: damage never turns authentication off. */
function keepAuthOn({ auth }: StateMachine, { losses, digest }: Draft): void {
  const doubt = losses.authEnabled;
  // The auth revision is 1 until the first user or role is added.
  const mayHaveBeenOn = doubt === 'lost' && digest?.totals['auth revision'] !== 1;
  const isOn = auth.enabled || mayHaveBeenOn;
  if (isOn && !auth.hasRole(ROOT, ROOT)) {
    const hashedPassword = Buffer.from(NO_PASSWORD_MATCHES).toString('base64');
    auth.addUser({ name: ROOT, password: '', hashedPassword, options: null });
    auth.grantRole(ROOT, ROOT);
    losses.add('auth', 'root password', ROOT_RECREATED);
  }
  if (isOn) auth.enable();
  if (doubt === null) return;
  const [is, other] = isOn ? ['on', 'off'] : ['off', 'on'];
  const reason = `authentication is ${is} in the snapshot, and may have been ${other}`;
  losses.add('auth', 'authEnabled', reason, isOn ? 'uncertain' : doubt);
}

/** This is no bcrypt hash. The option `noPassword` would keep a password from being set later. */
const NO_PASSWORD_MATCHES = '!';
const ROOT_RECREATED =
  'authentication is on, and root is recreated without a valid password. To set one, log in ' +
  'with a certificate for the name root: see "Resetting the root password" in the manual';
