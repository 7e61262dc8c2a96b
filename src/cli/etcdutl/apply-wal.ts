/** Brings a copy of a stopped member's backend up to the end of its WAL. */

import { closing } from '../../base/closing.ts';
import { errorMessage } from '../../base/errors.ts';
import type { Engine } from '../../base/ports.ts';
import { hexId, type MemberId } from '../../base/types.ts';
import { configFromOptions } from '../../config/options.ts';
import { type Log, silentLog } from '../../log/log.ts';
import { openAuth } from '../../member/auth-providers.ts';
import { systemClock, yieldToLoop } from '../../platform/clock.ts';
import type { Entry } from '../../raft/messages.ts';
import { openState } from '../../replica/apply/open-state.ts';
import { flushState, replay } from '../../replica/apply/replay.ts';
import { BootstrapError } from '../../replica/bootstrap/bootstrap-error.ts';
import { RowTable } from '../../storage/rows.ts';
import { v2Backend } from '../../v2/backend.ts';
import { WalCorruptError } from '../../wal/segment.ts';
import {
  backendPosition,
  checkConsistency,
  DamageError,
  readWal,
  type StoppedMember,
} from './consistency.ts';

/**
 * Applies the WAL entries that `engine` lacks. As with `--force-new-cluster`, that includes entries
 * not known to be committed, because the member may have acknowledged them. Throws if the WAL is
 * missing or unusable.
 */
export async function applyWal(
  engine: Engine,
  member: StoppedMember,
  { log, signal }: { readonly log: Log; readonly signal: AbortSignal },
): Promise<void> {
  const position = backendPosition((key) => engine.get(key));
  let entries: readonly Entry[];
  let commit: number;
  let owner: MemberId;
  try {
    const wal = await readWal(member);
    await checkConsistency(member, position, wal);
    // A snapshot from a peer has replaced the log, even if the WAL has no record of it yet.
    if (position.isReceived && position.applied > wal.snapshot.index) return;
    entries = wal.entries.filter(({ index }) => index > position.applied);
    commit = wal.hardState.commit;
    owner = wal.metadata.memberId;
  } catch (error) {
    const kinds = [DamageError, WalCorruptError, BootstrapError];
    if (!kinds.some((kind) => error instanceof kind)) throw error;
    throw new Error(
      `cannot restore the member's last writes: ${errorMessage(error)}. If the member has a ` +
        '--wal-dir, pass it as --source-wal-dir. To restore without those writes, pass --skip-wal',
      { cause: error },
    );
  }
  if (entries.length === 0) return;
  const { config } = configFromOptions({ dataDir: member.dataDir });
  const auth = openAuth(config, systemClock, silentLog());
  await using _passwords = closing(auth.passwords);
  const parts = { config, auth, clock: systemClock, yieldToLoop, v2: v2Backend };
  const state = await openState({ ...parts, space: () => true }, await RowTable.open(engine));
  await replay({ ...parts, state, signal }, entries);
  if (state.members.get(owner) === null && !state.members.isRemoved(owner)) {
    throw new Error(
      `the WAL in ${member.walDir} belongs to ${hexId(owner)}, which is not a member in this ` +
        'data directory. Correct --source-wal-dir, or pass --skip-wal',
    );
  }
  await flushState(state);
  log.info('applied the WAL entries that the backend lacked', {
    entries: entries.length,
    'not-known-to-be-committed': entries.filter(({ index }) => index > commit).length,
  });
}
