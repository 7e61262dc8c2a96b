/**
 * Leadership transfer (thesis 3.10). The leader stops accepting proposals, catches the transferee
 * up, and tells it to campaign immediately, bypassing the leader lease. The transfer is aborted
 * after an election timeout, or if the transferee stops being a voter.
 */

import { reached } from '../base/rare-states.ts';
import type { MemberId } from '../base/types.ts';
import { type Core, resetElectionTimer, sendNow } from './core.ts';
import { isVoter } from './membership.ts';
import { sendAppend, sendTimeoutNow } from './replication.ts';

export function transferLeadership(core: Core, to: MemberId): void {
  if (core.state === 'leader') {
    startTransfer(core, to);
  } else if (core.state === 'follower' && core.lead !== null) {
    reached('a leadership transfer is forwarded');
    // As in etcd, `from` holds the transferee rather than the sender.
    sendNow(core, { type: 'transfer-leader', from: to, to: core.lead, term: core.term });
  }
}

function startTransfer(core: Core, to: MemberId): void {
  const progress = core.progress.get(to);
  if (progress === undefined || progress.learner || core.transferee === to) return;
  // Abort any transfer in progress. As in etcd, a request to transfer the leadership to the current
  // leader has no other effect.
  core.transferee = null;
  if (to === core.id) return;
  resetElectionTimer(core);
  core.transferee = to;
  if (progress.match === core.log.last) sendTimeoutNow(core, to);
  else sendAppend(core, to, progress);
}

export function abortTransferToNonVoter(core: Core): void {
  if (core.transferee !== null && !isVoter(core.config, core.transferee)) core.transferee = null;
}
