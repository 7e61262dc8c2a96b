/**
 * Keeps track of which members dial the peer port of a member that is joining with `--ext-join`. In
 * this file, a "call" is a peer's request for a Raft stream, and a "caller" is that peer.
 *
 * Every version of etcd dials a peer ten times a second for as long as it has no stream from that
 * peer, and each request names the member ID that it wants to reach. A call for an ID therefore
 * shows two things: the caller reaches this process at the peer URL of that ID, and it has no
 * connection to a running member with that ID.
 */

import { type Clock, pause } from '../../base/ports.ts';
import type { PeerMembers } from '../../peer/client.ts';
import type { Call } from '../../peer/headers.ts';
import type { Member } from '../../replica/apply/members.ts';
import { isQuorum } from '../../replica/apply/quorum.ts';
import { describe, NotYet, type RoundDeps } from './rounds.ts';

/**
 * A joining member waits up to this long for its peers to dial it, and counts only the requests
 * that are at most this old. A peer keeps dialing a member until it is connected, so a peer that
 * has not dialed for this long may have found that member running on another machine.
 */
const FRESH_MS = 3000;
const POLL_MS = 10;
/**
 * Limit: how many of the peers' requests to open a Raft stream are remembered. Beyond that, the
 * oldest is forgotten first.
 */
const CALLS_MAX = 256;

export class Callers {
  readonly #clock: Pick<Clock, 'every' | 'monotonic'>;
  readonly #signal: AbortSignal;
  readonly #calls = new Map<string, Call & { readonly atMs: number }>();

  constructor({ clock, signal }: Pick<RoundDeps, 'clock' | 'signal'>) {
    this.#clock = clock;
    this.#signal = signal;
  }

  note(call: Call): void {
    const key = `${call.clusterId} ${call.from} ${call.to}`;
    this.#calls.delete(key);
    this.#calls.set(key, { ...call, atMs: this.#clock.monotonic() });
    const [oldest = key] = this.#calls.keys();
    if (this.#calls.size > CALLS_MAX) this.#calls.delete(oldest);
  }

  clear(): void {
    this.#calls.clear();
  }

  recent(ageMsMax: number = FRESH_MS): readonly Call[] {
    const sinceMs = this.#clock.monotonic() - ageMsMax;
    return [...this.#calls.values()].filter(({ atMs }) => atMs >= sinceMs);
  }

  /**
   * Waits for proof that the cluster reaches this process under the ID of `member`. The proof is
   * that a majority of the other started voters have dialed this process to open a Raft stream to
   * that ID. Only requests that are at most `ageMsMax` old count. Throws `NotYet` if the proof does
   * not come within `FRESH_MS`, so that the join is attempted again later.
   */
  async expect(
    { clusterId, members }: PeerMembers,
    member: Member,
    ageMsMax?: number,
  ): Promise<void> {
    if (isOnOneMachine(members)) return;
    const voters = members.filter((one) => one.id !== member.id && isStartedVoter(one));
    const calls = ({ id }: Member): boolean =>
      this.recent(ageMsMax).some(
        (call) => call.clusterId === clusterId && call.from === id && call.to === member.id,
      );
    const endMs = this.#clock.monotonic() + FRESH_MS;
    while (!isQuorum(voters.filter(calls), voters)) {
      if (this.#clock.monotonic() >= endMs) {
        throw new NotYet(`the other members do not reach this process as ${describe(member)}`, {
          'not-calling': voters.filter((one) => !calls(one)).map(describe),
          advice:
            'check where that URL leads on their hosts, and the firewall. If this machine is a ' +
            'copy, give it an empty data directory, and a name and a peer URL of its own',
        });
      }
      await pause(this.#clock, POLL_MS, this.#signal);
      this.#signal.throwIfAborted();
    }
  }
}

/**
 * Whether the member is a voter that has started. A member has no name between `member add` and its
 * first start, when it publishes the name.
 */
export function isStartedVoter({ name, isLearner }: Member): boolean {
  return name !== '' && !isLearner;
}

/**
 * Whether all peer URLs of all members are loopback addresses. A joining member then does not wait
 * for its peers to dial it. There is no need to, because on one machine a URL leads to the same
 * process for every member. The wait could also last forever: in a test with the test kit's manual
 * clock, the peers do not dial again until the test advances the time.
 */
export function isOnOneMachine(members: readonly Member[]): boolean {
  return members.every(({ peerUrls }) => peerUrls.every(isLoopback));
}

export function isLoopback(url: string): boolean {
  return /^https?:\/\/(localhost|127(\.\d+){3}|\[::1\]):/.test(url);
}
