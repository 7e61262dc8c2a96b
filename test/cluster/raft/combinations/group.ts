/** Runs one combination of faults over the pure Raft, tick by tick. Messages take no time. */

import { assert, must } from '../../../../src/base/assert.ts';
import type { MemberId } from '../../../../src/base/types.ts';
import { seededRandom } from '../../../../src/platform/random.ts';
import { EMPTY_CONF_STATE } from '../../../../src/raft/membership.ts';
import type { Message } from '../../../../src/raft/messages.ts';
import { Member } from '../member.ts';
import { type Case, type Health, linksOf, numbersOf } from './cases.ts';

export const ELECTION_TICKS = 10;
export const SLOW_SYNC_TICKS = 13;
/** How long the faults last. */
export const FAULT_TICKS = 40 * ELECTION_TICKS;
export const WRITE_EVERY_TICKS = 5;

const SYNC_TICKS = { healthy: 0, slow: SLOW_SYNC_TICKS, hung: Infinity, dead: Infinity };
const ROUNDS_MAX = 1000;

interface Host {
  readonly member: Member;
  health: Health;
  syncingSince: number;
  /** Snapshots that wait for the disk, because sending one takes a flush. */
  readonly snapshots: Message[];
  /** When the newest write that it has applied was proposed. */
  newestWrite: number;
}

export class Group {
  readonly #case: Case;
  readonly #hosts: readonly Host[];
  #cuts: readonly string[] = [];
  #now = 0;

  /** Elects member 1, and then begins the faults. */
  constructor(one: Case, seed: number) {
    this.#case = one;
    const ids = numbersOf(one).map((n) => BigInt(n) as MemberId);
    const learners = one.last === 'learner' ? ids.slice(-1) : [];
    const voters = ids.filter((id) => !learners.includes(id));
    const random = seededRandom(BigInt(seed));
    const common = {
      start: { index: 2, term: 1, confState: { ...EMPTY_CONF_STATE, voters, learners } },
      ...{ random, text: '', fold: () => '' },
      settings: {
        ...{ electionTicks: ELECTION_TICKS, heartbeatTicks: 1, checkQuorum: true },
        ...{ appendBytesMax: 1e6, appendsInflightMax: 512, applyBytesMax: 1e6 },
        preVote: one.preVote,
      },
    };
    this.#hosts = ids.map((id) => ({
      member: new Member({ id, ...common }),
      health: 'healthy',
      ...{ syncingSince: 0, snapshots: [], newestWrite: 0 },
    }));
    const leader = this.#host(1).member;
    leader.raft.campaign();
    this.#tick();
    if (one.last === 'lagging') this.#cuts = [`1>${one.members}`];
    for (let i = WRITE_EVERY_TICKS + random.below(4); i > 0; i--) this.#tick();
    assert(leader.raft.state === 'leader', 'member 1 leads');
    for (const { member } of this.#hosts) {
      member.saveCheckpoint();
      member.compact(member.raft.appliedIndex);
    }
    if (one.last === 'recovering') {
      // It has a confirmed leader, and never gets further.
      this.#host(one.members).member.raft.beginRecovery();
      for (let i = 0; i < 2; i++) this.#tick();
    }
    for (const [i, health] of one.healths.entries()) this.#host(i + 1).health = health;
    this.#cuts = one.cuts;
  }

  /** How many terms have begun since the faults did. */
  get elections(): number {
    return Math.max(...this.#hosts.map(({ member }) => member.raft.term)) - 2;
  }

  get leaders(): number[] {
    return numbersOf(this.#case).filter((n) => this.#host(n).member.raft.state === 'leader');
  }

  /** Runs for `ticks`, and returns the longest time in which no member applied a new write. */
  longestWait(ticks = FAULT_TICKS): number {
    let [longest, since, newest] = [0, this.#now, this.#now];
    for (let i = 0; i < ticks; i++) {
      this.#tick();
      longest = Math.max(longest, this.#now - since);
      const applied = Math.max(...this.#hosts.map(({ newestWrite }) => newestWrite));
      if (applied > newest) [since, newest] = [this.#now, applied];
    }
    return longest;
  }

  /**
   * Heals the disks, loses the messages that waited for them, and heals the links. The dead stay
   * dead. Returns the time until all others have applied a new write, or `FAULT_TICKS`.
   */
  recoveryTime(): number {
    const alive = this.#hosts.filter(({ health }) => health !== 'dead');
    for (const host of alive) host.health = 'healthy';
    this.#cuts = linksOf(this.#case);
    this.#tick();
    this.#cuts = [];
    const since = this.#now;
    const isWaiting = () => alive.some(({ newestWrite }) => newestWrite <= since);
    while (isWaiting() && this.#now - since < FAULT_TICKS) this.#tick();
    return this.#now - since;
  }

  #host(id: number | MemberId): Host {
    return must(this.#hosts[Number(id) - 1], 'the member exists');
  }

  #reaches(from: MemberId, to: MemberId): boolean {
    const isAlive = this.#host(from).health !== 'dead' && this.#host(to).health !== 'dead';
    return isAlive && !this.#cuts.includes(`${Number(from)}>${Number(to)}`);
  }

  #tick(): void {
    const { refuses } = this.#case;
    const alive = this.#hosts.filter(({ health }) => health !== 'dead');
    this.#now++;
    for (const { member } of alive) {
      const { raft, id } = member;
      raft.tick(1, refuses ? this.#now : null);
      if (this.#now % WRITE_EVERY_TICKS === 0) raft.propose(Buffer.from(String(this.#now)));
      if (!refuses || raft.lead === null) continue;
      if (!this.#reaches(id, raft.lead) && !this.#reaches(raft.lead, id)) raft.forgetLeader();
    }
    const messages: Message[] = [];
    for (let round = 0; round < ROUNDS_MAX; round++) {
      for (const host of alive) this.#work(host, messages);
      if (messages.length === 0) return;
      for (const message of messages.splice(0)) this.#deliver(message);
    }
    throw new Error('the group does not become quiet');
  }

  #work(host: Host, sent: Message[]): void {
    const { member, health, snapshots } = host;
    for (;;) {
      const syncTicks = member.writing?.mustSync ? SYNC_TICKS[health] : 0;
      if (member.writing !== null && this.#now - host.syncingSince >= syncTicks) {
        sent.push(...member.completeWrite());
      }
      if (!member.raft.hasReady()) break;
      const { send, persist, apply } = member.takeReady();
      if (persist !== null) host.syncingSince = this.#now;
      for (const message of send) (message.type === 'snap' ? snapshots : sent).push(message);
      for (const { data } of apply)
        host.newestWrite = Math.max(host.newestWrite, Number(String(data)));
    }
    if (health !== 'hung' && snapshots.length > 0) sent.push(...snapshots.splice(0));
  }

  #deliver(message: Message): void {
    const { type, from, to } = message;
    const arrives = this.#reaches(from, to);
    if (arrives) assert(this.#host(to).member.raft.step(message) === null, 'the message is valid');
    if (type === 'snap') this.#host(from).member.raft.snapshotSent(to, arrives);
  }
}
