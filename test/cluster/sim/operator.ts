/**
 * The simulated operator: adds members on spare machines, promotes and removes them, transfers
 * leadership, compacts and frees space. It starts the members that the member list contains.
 */

import { must } from '../../../src/base/assert.ts';
import { EtcdError } from '../../../src/base/errors.ts';
import type { Random } from '../../../src/base/ports.ts';
import type { MemberId } from '../../../src/base/types.ts';
import type { MemberStep } from '../../../src/cluster/member-changes.ts';
import { AlarmAction, AlarmType } from '../../../src/codec/gen/etcdserverpb.ts';
import { initialClusterOf } from '../../../src/kit/simulation/cluster.ts';
import { InjectedFault } from '../../../src/kit/simulation/disks.ts';
import type { Machine, Running } from '../../../src/kit/simulation/machine.ts';
import type { Member } from '../../../src/replica/apply/members.ts';
import type { Cluster } from './cluster.ts';

const MEMBERS_MAX = 5;

export class Operator {
  readonly #cluster: Cluster;
  readonly #random: Random;
  /** Voters whose removal was requested, whether or not it succeeded. */
  readonly #leaving = new Set<MemberId>();
  readonly #changesMembers: boolean;
  readonly #compacts: boolean;

  constructor(cluster: Cluster, random: Random, keepsMembers: boolean) {
    this.#cluster = cluster;
    this.#random = random;
    this.#changesMembers = !cluster.plan.isStorm && random.below(3) > 0 && !keepsMembers;
    this.#compacts = random.below(3) > 0;
  }

  start(): void {
    this.#cluster.timeline.after(300 + this.#random.below(2500), () => {
      if (!this.#cluster.isInjectingFaults) return;
      this.#act();
      this.start();
    });
  }

  #act(): void {
    const running = this.#cluster.anyRunning(this.#random);
    if (running === null) return;
    if (this.#random.below(2) === 0) this.freeSpace(running);
    const dice = this.#random.below(10);
    if (dice < 2) {
      if (this.#compacts) this.#compact(running);
    } else if (dice < 3) this.#transferLeadership();
    else if (this.#changesMembers) this.run(running, () => this.#change(running));
    this.run(running, async () => {
      await running.replica.readBarrier();
      if (this.#cluster.isInjectingFaults) this.startMembers(running);
    });
  }

  /**
   * Starts every listed member that has never run. The list may be stale, so removed members are
   * skipped: they would return with an empty disk, having forgotten their votes.
   */
  startMembers({ replica }: Running): void {
    const { removed } = this.#cluster.judge;
    const members = replica.view().members.list();
    const machineOf = ({ peerUrls: [url = ''] }: Member): Machine =>
      must(
        this.#cluster.machines.find(({ peerUrl }) => peerUrl === url),
        'a member has a machine',
      );
    const initialCluster = initialClusterOf(members.map(machineOf));
    const flags = { initialClusterState: 'existing', initialCluster } as const;
    for (const member of members) {
      const [{ id }, machine] = [member, machineOf(member)];
      if (removed.has(id)) continue;
      // A member cannot join with an outdated `--initial-cluster`.
      if (machine.bootstrapFlags?.initialClusterState === 'existing')
        machine.bootstrapFlags = flags;
      if (machine.bootstrapFlags !== null || machine.proc !== null) continue;
      machine.disk.replace();
      machine.memberId = id;
      machine.bootstrapFlags = flags;
      machine.traceLine('joins');
      this.#cluster.trace.count('members joined');
      this.#cluster.timeline.after(0, () => machine.boot());
    }
  }

  /** etcd's remedy for a full quota: compact, defragment every member, disarm. */
  freeSpace(running: Running): void {
    const { alarms, store } = running.replica.view();
    const raised = alarms.list(AlarmType.NOSPACE);
    if (raised.length === 0) return;
    const { kv, maintenance } = running.api.services;
    this.run(running, async () => {
      await kv.compact({ revision: store.revision, physical: true });
    });
    for (const one of this.#cluster.running) {
      this.run(one, async () => {
        await one.api.services.maintenance.defragment({});
      });
    }
    this.run(running, async () => {
      for (const one of raised) await maintenance.alarm({ ...one, action: AlarmAction.DEACTIVATE });
      this.#cluster.trace.count('quota alarms disarmed');
    });
  }

  /** Runs a request in a member's process. It may be refused. */
  run({ proc }: Running, action: () => Promise<unknown>): void {
    const { trace } = this.#cluster;
    proc.run(() => {
      action().catch((error: unknown) => {
        if (proc.hasExited || error instanceof InjectedFault) return;
        if (error instanceof EtcdError) trace.count(`operator: ${error.message}`);
        else this.#cluster.failed(error);
      });
    });
  }

  async #change(running: Running): Promise<void> {
    const { trace } = this.#cluster;
    const { replica } = running;
    const { cluster } = running.api.services;
    const members = replica.view().members.list();
    // A member that has just started has an empty member list, and no member can join until the
    // cluster has a version.
    if (members.length === 0 || replica.view().clusterVersion === '') return;
    // A joint change is rejected unless every member responds, so try it more often then.
    const areAllUp = members.length === this.#cluster.peerPorts.size;
    if (this.#random.below(areAllUp ? 2 : 8) === 0) {
      await this.#changeSeveral(running, members);
      return;
    }
    const learner = members.find(({ isLearner }) => isLearner);
    if (learner !== undefined && this.#random.below(2) === 0) {
      trace.count('promotions asked');
      await cluster.memberPromote({ id: learner.id });
    } else if (members.length < MEMBERS_MAX && this.#random.below(2) === 0) {
      const [spare] = this.spares(members);
      if (spare === undefined) return;
      trace.count('additions asked');
      await cluster.memberAdd({ peerUrls: [spare.peerUrl], isLearner: this.#random.below(4) > 0 });
    } else {
      const member: Member = must(
        members[this.#random.below(members.length)],
        'the index is in range',
      );
      if (!member.isLearner && !this.#mayLeave(member, members)) return;
      trace.count('removals asked');
      await cluster.memberRemove({ id: member.id });
    }
  }

  /**
   * Keeps at least two voters. As in etcd, if one of two is removed and the other crashes before it
   * persists that commit, it waits forever for the removed member's vote. An acknowledged removal
   * is tested in `member-replace.medium.test.ts`. `members` may not reflect
   * earlier removals yet, hence `#leaving`.
   */
  #mayLeave(voter: Member, members: readonly Member[]): boolean {
    const staying = members.filter(
      ({ id, isLearner }) => !isLearner && id !== voter.id && !this.#leaving.has(id),
    );
    if (staying.length < 2) return false;
    this.#leaving.add(voter.id);
    return true;
  }

  /** Machines that run no member and are not in the member list. */
  spares(members: readonly Member[]): readonly Machine[] {
    return this.#cluster.machines.filter(
      ({ bootstrapFlags, proc, peerUrl }) =>
        bootstrapFlags === null &&
        proc === null &&
        !members.some((one) => one.peerUrls.includes(peerUrl)),
    );
  }

  /** Removes one voter and adds up to two, in one joint change. */
  async #changeSeveral(running: Running, members: readonly Member[]): Promise<void> {
    const voters = members.filter(({ isLearner }) => !isLearner);
    const spares = this.spares(members).slice(0, 1 + this.#random.below(2));
    if (voters.length <= 2 || members.length + spares.length > MEMBERS_MAX + 1) return;
    const gone = must(voters[this.#random.below(voters.length)], 'the index is in range');
    if (!this.#mayLeave(gone, members)) return;
    const steps: MemberStep[] = spares.map(({ peerUrl }) => ({ add: [peerUrl] }));
    this.#cluster.trace.count('joint changes asked');
    await running.api.changeMembers([...steps, { remove: gone.id }]);
    this.#cluster.trace.count('joint changes made');
  }

  #transferLeadership(): void {
    const leader = this.#cluster.running.find(({ replica }) => replica.isLeader);
    if (leader === undefined) return;
    const { voters } = leader.replica.confState;
    const to = voters[this.#random.below(voters.length)];
    if (to === undefined) return;
    this.#cluster.trace.count('transfers asked');
    this.run(leader, () => leader.api.services.maintenance.moveLeader({ targetId: to }));
  }

  #compact(running: Running): void {
    const { revision } = running.replica.view().store;
    this.#cluster.trace.count('compactions asked');
    this.run(running, async () => {
      const target = Math.max(1, revision - this.#random.below(40));
      await running.api.services.kv.compact({ revision: target, physical: false });
    });
  }
}
