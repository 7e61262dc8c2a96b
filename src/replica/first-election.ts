/**
 * Speeds up the first election after a start, like etcd's --initial-election-tick-advance. Once
 * this member is connected to a quorum and knows no leader, it gives Raft all but two ticks of an
 * election timeout at once. The remaining ticks leave an existing leader time to be heard.
 */

import type { MemberId } from '../base/types.ts';
import type { Peers } from '../raft/peers.ts';
import type { Raft } from '../raft/raft.ts';

export class FirstElection {
  readonly #electionTicks: number;
  #isDone = false;

  constructor(electionTicks: number) {
    this.#electionTicks = electionTicks;
  }

  maybeAdvanceTicks(raft: Raft, peers: Peers, voters: readonly MemberId[]): void {
    if (this.#isDone || voters.length < 2) return;
    if (raft.lead !== null) {
      this.#isDone = true;
      return;
    }
    const reached = voters.filter((id) => id === raft.id || peers.activeSinceMs(id) !== null);
    if (2 * reached.length <= voters.length) return;
    this.#isDone = true;
    for (let i = 2; i < this.#electionTicks; i++) raft.tick();
    // In a new cluster, the log has only the bootstrap entries, one for each voter, and there is no
    // previous leader to wait for. So one member campaigns immediately. It is the one with the
    // lowest ID, so that the members do not split the vote.
    const isNewCluster = raft.term === 1 && raft.lastIndex === voters.length;
    if (isNewCluster && voters.every((id) => id >= raft.id)) raft.campaign();
  }
}

/** If this member is the only voter, it campaigns without waiting for the election timeout. */
export function campaignIfSingleVoter(raft: Raft): void {
  const { isSingleVoter, lead, state } = raft;
  if (isSingleVoter && lead === null && state === 'follower') raft.campaign();
}
