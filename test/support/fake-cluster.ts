/** A fake replica for membership and leadership checks, with state that the test controls. */

import { EtcdError } from '../../src/base/errors.ts';
import type { ClusterId, MemberId } from '../../src/base/types.ts';
import type { ProposedChange } from '../../src/cluster/member-changes.ts';
import { decodeConfChangeV2 } from '../../src/codec/raftpb.ts';
import { createLog } from '../../src/log/lines.ts';
import type { Log } from '../../src/log/log.ts';
import { jointChangeOf } from '../../src/replica/apply/entry.ts';
import { type Member, Members } from '../../src/replica/apply/members.ts';
import { MemoryRows } from './memory-rows.ts';

export const memberId = (n: number): MemberId => BigInt(n) as MemberId;
const CLUSTER_ID = 0xcafen as ClusterId;

/** Members have IDs 1, 2, … and names `m1`, `m2`, …. The real member table applies changes. */
export class FakeCluster {
  readonly memberId = memberId(1);
  readonly clusterId = CLUSTER_ID;
  readonly stopping = new AbortController().signal;
  lead: MemberId | null = memberId(1);
  commit = 100;
  /** How far each member's log matches the leader's. */
  readonly match = new Map<MemberId, number>();
  readonly active = new Map<MemberId, number>();
  readonly proposed: ProposedChange[] = [];
  readonly joint: string[] = [];
  readonly transferred: MemberId[] = [];
  /** The results of waiting for an applied index and for a leadership transfer. */
  applied: () => Promise<void> = () => Promise.resolve();
  transfer: () => Promise<void> = () => Promise.resolve();
  readonly members: Members;

  private constructor(members: Members) {
    this.members = members;
  }

  view(): { readonly members: Members } {
    return this;
  }

  static async of(voters: number, learners = 0): Promise<FakeCluster> {
    const members = await Members.open(new MemoryRows(), { learnersMax: 1 });
    const cluster = new FakeCluster(members);
    for (let n = 1; n <= voters + learners; n++) {
      cluster.add({ id: memberId(n), isLearner: n > voters });
    }
    return cluster;
  }

  #leaderListener = (): void => {};

  onLeaderChange(listener: () => void): void {
    this.#leaderListener = listener;
  }

  elect(id: MemberId): void {
    this.lead = id;
    this.#leaderListener();
  }

  readonly runsEtcd = new Set<MemberId>();
  readonly peers = {
    activeSinceMs: (id: MemberId): number | null => this.active.get(id) ?? null,
    checksProposalTerms: (id: MemberId): boolean => !this.runsEtcd.has(id),
  };

  /** Adds a member that has started and has always been connected. */
  add(member: Pick<Member, 'id'> & Partial<Member>): void {
    const name = member.name ?? `m${member.id}`;
    const peerUrls = member.peerUrls ?? [`http://127.0.0.1:${10_000n + member.id}`];
    const whole = { clientUrls: [], isLearner: false, ...member, name, peerUrls };
    const type = whole.isLearner ? 'add-learner-node' : 'add-node';
    const json = `{"id":${member.id},"peerURLs":${JSON.stringify(peerUrls)},"name":"${name}"}`;
    this.members.apply({
      id: 0n,
      type,
      nodeId: member.id,
      context: Buffer.from(json),
    });
    this.match.set(member.id, this.commit);
    if (member.id !== this.memberId) this.active.set(member.id, 0);
  }

  whenApplied(): Promise<void> {
    return this.applied();
  }

  raftStatus() {
    const isLeader = this.lead === this.memberId;
    const progress = [...this.match].map(([id, match]) => ({ id, match }));
    return { state: isLeader ? 'leader' : 'follower', progress: isLeader ? progress : [] } as never;
  }

  async changeMembership(change: ProposedChange): Promise<void> {
    this.proposed.push(change);
    const entry = { ...change, id: 1n };
    const refused = this.members.validate(entry);
    if (refused instanceof EtcdError) throw refused;
    this.members.apply(entry);
  }

  /** Accepts an encoded joint change. */
  async proposeEncoded(kind: string, encode: (id: bigint) => Uint8Array): Promise<never> {
    const change = decodeConfChangeV2(encode(7n));
    this.joint.push(`${kind} ${change.transition}`);
    const { members } = this;
    const { changes } = jointChangeOf(change);
    const refused = members.validateAll(changes);
    if (refused !== null) throw refused;
    for (const one of changes) members.apply(one);
    return null as never;
  }

  whenMembersSettled = (): Promise<void> => Promise.resolve();

  async transferLeadership(to: MemberId): Promise<void> {
    this.transferred.push(to);
    await this.transfer();
    this.lead = to;
  }
}

/** A logger that records each line's message and fields, without its timestamp and caller. */
export function recordedLog(): { readonly log: Log; readonly lines: Record<string, unknown>[] } {
  const lines: Record<string, unknown>[] = [];
  const log = createLog({
    level: 'debug',
    format: 'json',
    outputs: [],
    write(line) {
      const { ts: _, caller: __, stacktrace: ___, ...rest } = JSON.parse(line);
      lines.push(rest);
    },
  });
  return { log, lines };
}
