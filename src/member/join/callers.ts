/**
 * The members that dial a joiner's peer port. Every version of etcd dials a peer ten times a second
 * while it has no stream from it, and names the ID that it wants. Such a call shows that the caller
 * finds this process, and no running member, at the URL of that ID.
 */

import { type Clock, pause } from '../../base/ports.ts';
import { isQuorum } from '../../cluster/quorum.ts';
import type { PeerMembers } from '../../peer/client.ts';
import type { Call } from '../../peer/headers.ts';
import type { Member } from '../../replica/apply/members.ts';
import { describe, NotYet, type RoundDeps } from './rounds.ts';

/** A caller that stops for this long may have found the member elsewhere. */
const FRESH_MS = 3000;
const POLL_MS = 10;
/** Limit: the oldest call is forgotten first. */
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

  /** Throws `NotYet` unless most other voters that have started soon call for `member`. */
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

/** A member that was added has no name until it has started. */
export function isStartedVoter({ name, isLearner }: Member): boolean {
  return name !== '' && !isLearner;
}

/** Then a URL leads to the same process for all of them. Under manual time, they would not redial. */
export function isOnOneMachine(members: readonly Member[]): boolean {
  return members.every(({ peerUrls }) => peerUrls.every(isLoopback));
}

export function isLoopback(url: string): boolean {
  return /^https?:\/\/(localhost|127(\.\d+){3}|\[::1\]):/.test(url);
}
