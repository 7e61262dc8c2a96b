/**
 * The aimed mode. Each seed steers the cluster into one rare state, and strikes at that moment. A
 * third of the seeds add the random faults. All disks have sectors of 512 bytes.
 */

import { must } from '../../src/base/assert.ts';
import { limits } from '../../src/base/limits.ts';
import type { Random } from '../../src/base/ports.ts';
import type { LeaseId, MemberId } from '../../src/base/types.ts';
import type { MemberStep } from '../../src/cluster/member-changes.ts';
import { type ClusterPlan, oneOf } from '../../src/kit/simulation/cluster.ts';
import type { Machine, Running } from '../../src/kit/simulation/machine.ts';
import type { StateMachine } from '../../src/replica/state-machine.ts';
import { Client } from './clients.ts';
import type { Cluster } from './cluster.ts';
import type { Operator } from './operator.ts';

interface Stage {
  readonly cluster: Cluster;
  readonly operator: Operator;
  readonly random: Random;
}

export interface Aim {
  /** Sets the limits that the aim needs, and returns its part of the cluster's plan. */
  plan(random: Random): Partial<ClusterPlan>;
  start(stage: Stage): void;
}

const KIB = 1024;
const SECTOR_BYTES = 512;
/** An entry that no snapshot overtakes ends after this long. */
const LONG_ENTRY_MS_MAX = 8000;

/** Joint changes replace any subset of the voters, and members fail at each of their entries. */
const REPLACED_VOTERS: Aim = {
  plan: (random) => ({
    initialMembers: oneOf(random, [1, 2, 3, 3, 3, 3, 4]),
    lateMsMax: oneOf(random, [0, 10, 150]),
    flushMs: oneOf(random, [0, 100]),
    settings: { maxLearners: 3, strictReconfigCheck: random.below(5) === 0, quotaBackendBytes: 0 },
  }),

  start(stage) {
    const { cluster, operator, random } = stage;
    cluster.judge.onApplied = (entry, view, isFirst) => {
      if (entry.type !== 'conf-change-v2' || random.below(isFirst ? 2 : 12) > 0) return;
      const applier = cluster.machines.find(({ running }) => running?.replica.view() === view);
      if (applier !== undefined) strikeJointChange(stage, applier, view as StateMachine);
    };
    let learnersWanted = 1 + random.below(3);
    repeat(stage, 400, (leader) => {
      const members = leader.replica.view().members.list();
      const learners = members.filter(({ isLearner }) => isLearner);
      const [spare] = operator.spares(members);
      operator.startMembers(leader);
      if (members.some(({ name }) => name === '')) return;
      if (learners.length < learnersWanted && spare !== undefined) {
        const request = { peerUrls: [spare.peerUrl], isLearner: true };
        operator.run(leader, () => leader.served.services.cluster.memberAdd(request));
      } else if (learners.length > 0) {
        learnersWanted = 1 + random.below(3);
        replaceVoters(stage, leader, random.below(4) === 0 ? spare : undefined);
      }
    });
  },
};

/** Promotes all learners, adds a voter on `spare`, and removes some or all of the voters. */
function replaceVoters({ cluster, operator, random }: Stage, leader: Running, spare?: Machine) {
  const { voters, learners } = leader.replica.confState;
  const kept = random.below(3) === 0 ? 0 : random.below(Math.min(voters.length, 3));
  const first = random.below(voters.length);
  const gone = voters.filter((_, at) => (at + first) % voters.length >= kept);
  const steps: MemberStep[] = [
    ...learners.map((promote) => ({ promote })),
    ...(spare === undefined ? [] : [{ add: [spare.peerUrl] }]),
    ...gone.map((remove) => ({ remove })),
  ];
  const hasRunningQuorum = spare === undefined || kept + learners.length > 1;
  operator.run(leader, async () => {
    await leader.served.changeMembers(steps);
    if (leader.proc.hasExited) return;
    cluster.trace.count('joint changes made');
    if (kept === 0) cluster.trace.count('joint changes that replace all voters');
    // Once the call has succeeded, an operator may switch the removed members off.
    if (!hasRunningQuorum || random.below(2) === 0) return;
    const retired = machinesOf(cluster, gone);
    cluster.timeline.after(0, () => {
      for (const machine of retired) {
        machine.bootstrapFlags = null;
        machine.losePower();
      }
    });
  });
}

function strikeJointChange(stage: Stage, applier: Machine, { confState }: StateMachine): void {
  const { cluster, random } = stage;
  if (!cluster.isInjectingFaults) return;
  cluster.trace.count('fault: during a joint change');
  const incoming = machinesOf(cluster, confState.voters).filter((one) => one !== applier);
  // The new voters do not hear that the entry is committed.
  if (random.below(3) > 0) cutOff(cluster, incoming, 200 + random.below(3000));
  const victims = oneOf(random, [[], [applier], incoming, cluster.machines]);
  const isTorn = random.below(3) === 0;
  later(cluster, oneOf(random, [0, 1, 5, 1200]), () => {
    for (const machine of victims) {
      if (!isTorn) machine.losePower();
      else if (machine.proc !== null) machine.interruptAfter(0, 'torn write');
    }
  });
}

/** Power fails between a write and its sync, and again during or right after the recovery. */
const TORN_APPENDS: Aim = {
  plan(random) {
    // Only a large append spans several sectors.
    Object.assign(limits, { walPartBytes: 64 * KIB, appendBytesMax: 64 * KIB });
    return { initialMembers: oneOf(random, [1, 3, 3, 3]), lateMsMax: 10, flushMs: 0 };
  },

  start(stage) {
    const { cluster, random } = stage;
    const tear = (machine: Machine, syncs: number): void => {
      if (!cluster.isInjectingFaults || machine.proc === null) return;
      cluster.trace.count('fault: torn write');
      cluster.downtimes.set(machine, 10 + random.below(400));
      machine.interruptAfter(syncs, 'torn write');
    };
    cluster.judge.onJoined = ({ memberId, repaired }) => {
      if (repaired === null || random.below(5) === 0) return;
      for (const machine of machinesOf(cluster, [memberId])) tear(machine, 0);
    };
    // This also hits members that are still reading and repairing their WAL.
    const tearAny = (): void => {
      tear(oneOf(random, cluster.machines.slice(0, cluster.plan.initialMembers)), random.below(3));
      later(cluster, random.below(1500), tearAny);
    };
    later(cluster, 2000, tearAny);
  },
};

/**
 * A follower takes seconds to apply an entry, behind which a membership change waits. Meanwhile the
 * membership changes again and a snapshot arrives, at which moment the follower is shut down, or
 * loses power while it installs the snapshot.
 */
const LONG_ENTRIES: Aim = {
  plan() {
    Object.assign(limits, {
      ...{ turnMsMax: 10, stepKeysMax: 1, raftLogStepEntries: 1 },
      ...{ applyBytesMax: 2 * KIB, appendBytesMax: 64 * KIB, raftLogBytesAwaitedMax: 4 * KIB },
    });
    const settings = { snapshotCatchupEntries: 5, strictReconfigCheck: false, preVote: true };
    return { initialMembers: 3, lateMsMax: 10, flushMs: 0, settings };
  },

  start(stage) {
    const { cluster, operator, random } = stage;
    const client = new Client('long', cluster, random);
    let isAdding = true;
    const changeLearners = (leader: Running): void => {
      const { members } = leader.replica.view();
      const { cluster: service } = leader.served.services;
      const { learners } = leader.replica.confState;
      const [[id], [spare]] = [learners, operator.spares(members.list())];
      if (learners.length !== 1) isAdding = learners.length === 0;
      operator.run(leader, async () => {
        if (!isAdding) await service.memberRemove({ id: must(id, 'there is a learner') });
        else if (spare) await service.memberAdd({ peerUrls: [spare.peerUrl], isLearner: true });
      });
    };
    repeat(stage, 8000, (leader) => {
      const others = leader.replica.confState.voters.filter((id) => id !== leader.replica.memberId);
      const [victim] = machinesOf(cluster, others.length > 0 ? [oneOf(random, others)] : []);
      if (victim?.running == null) return;
      prolongNextEntry(stage, victim, victim.running, () => {
        cutOff(cluster, [victim], 1500);
        later(cluster, 200, () => changeLearners(leader));
      });
      client.ask(leader, { kind: 'put', key: 'k1', value: client.value() }, false, () => {});
      client.ask(leader, { kind: 'delete', key: 'k1', rangeEnd: 'k4' }, false, () => {});
      changeLearners(leader);
    });
  },
};

/** Makes the next entry that takes several steps take time as well, and calls `onBegun`. */
function prolongNextEntry(
  { cluster, random }: Stage,
  machine: Machine,
  { proc, replica, started: { raft } }: Running,
  onBegun: () => void,
): void {
  const { timeline } = cluster;
  const state = replica.view() as StateMachine;
  if (Object.hasOwn(state, 'apply')) return;
  const apply = state.apply.bind(state);
  const step = raft.step.bind(raft);
  const { defer } = proc.clock;
  state.apply = function* (entry) {
    const steps = apply(entry);
    const first = steps.next();
    if (first.done === true) return first.value;
    Reflect.deleteProperty(state, 'apply');
    onBegun();
    // Node polls for input between two turns. A simulated process needs a moment for that.
    Object.assign(proc.clock, { defer: (fn: () => void) => proc.after(0.1, fn) });
    raft.step = (message) => {
      const refusal = step(message);
      if (message.type !== 'snap' || !raft.snapshotPending) return refusal;
      if (random.below(2) === 0) machine.stop();
      else machine.interruptAfter(1 + random.below(2), 'power loss');
      return refusal;
    };
    const untilMs = timeline.nowMs + LONG_ENTRY_MS_MAX;
    while (!raft.snapshotPending && timeline.nowMs < untilMs) {
      proc.block(limits.turnMsMax + 1);
      yield;
    }
    Reflect.deleteProperty(raft, 'step');
    Object.assign(proc.clock, { defer });
    return yield* steps;
  };
}

/** The leader changes or stalls just as a lease expires, or as its checkpoint is proposed. */
const EXPIRING_LEASES: Aim = {
  plan() {
    Object.assign(limits, { leaseRevokesInflightMax: 1, leaseCheckpointSeconds: 1 });
    const set = new Map([['LeaseCheckpoint', true]] as const);
    const featureGates = { set, text: 'LeaseCheckpoint=true' };
    const settings = { featureGates, quotaBackendBytes: 0, preVote: true };
    return { initialMembers: 3, lateMsMax: 0, flushMs: 0, settings };
  },

  start(stage) {
    const { cluster, operator, random } = stage;
    const { judge, timeline, network } = cluster;
    const renew = (at: Running, id: LeaseId): void =>
      operator.run(at, async () => {
        const began = timeline.nowMs;
        const { ttl } = await at.served.services.lease.renew({ id });
        if (ttl > 0 && !at.proc.hasExited) judge.promised(id, ttl, began);
      });
    let leases = 0n;
    repeat(stage, 6000, (leader) => {
      const id = (1_000_000n + ++leases) as LeaseId;
      const [from] = machinesOf(cluster, [leader.replica.memberId]);
      const next = cluster.running.find((one) => one !== leader);
      if (from === undefined || next === undefined) return;
      const handOver = (): void =>
        operator.run(leader, () => leader.replica.transferLeadership(next.replica.memberId));
      const atExpiry = [
        // The revocation waits at a leader that does not hear of its successor, who renews the lease.
        () => {
          handOver();
          later(cluster, 20, () => renew(next, id));
          for (const other of cluster.machines) {
            network.link(other.number, from.number).change({ isCut: true }, 600);
          }
        },
        // The revocation times out.
        () => {
          for (const { disk } of cluster.machines.filter((one) => one !== from)) {
            disk.stallUntil(timeline.nowMs + 8000);
          }
        },
      ];
      const how = random.below(8);
      const ttl = how < 5 ? 2 : 6;
      operator.run(leader, async () => {
        await leader.served.services.lease.leaseGrant({ id, ttl });
        if (how < 5) return later(cluster, ttl * 1000, must(atExpiry[how < 3 ? 0 : 1], 'a fault'));
        const { lessor } = leader.replica.view();
        // The renewal arrives between the proposal of a late checkpoint and its commit.
        const overtake = (): void => {
          const proposed = lessor.get(id)?.proposedTtl;
          if (proposed === undefined || leader.proc.hasExited) return;
          if (!proposed || proposed > 3) return later(cluster, 1, overtake);
          renew(leader, id);
          later(cluster, 50, handOver);
        };
        later(cluster, 3000, overtake);
      });
    });
  },
};

/** A follower needs a snapshot while its leader is being replaced, or although it has the entries. */
const NEEDLESS_SNAPSHOTS: Aim = {
  plan(random) {
    Object.assign(limits, {
      raftLogStepEntries: 1,
      appendsInflightMax: 100,
      appendBytesMax: 64 * KIB,
    });
    const settings = { snapshotCatchupEntries: 5, quotaBackendBytes: 0, preVote: true };
    return { initialMembers: 3, lateMsMax: 0, flushMs: oneOf(random, [100, 2000]), settings };
  },

  start(stage) {
    const { cluster, operator, random } = stage;
    const { judge, network, plan } = cluster;
    const client = new Client('filler', cluster, random);
    // The pacer would withhold the last entry from a follower that does not respond.
    network.isPaced = false;
    const { raftLogBytesAwaitedMax } = limits;
    repeat(stage, plan.flushMs > 100 ? 8000 : 4000, (leader) => {
      const { memberId, confState } = leader.replica;
      const [from] = machinesOf(cluster, [memberId]);
      const [victim, other] = machinesOf(cluster, confState.voters).filter((one) => one !== from);
      const successor = other?.memberId ?? null;
      if (!from || !victim || !other || successor === null) return;
      // For a moment, the leader does not keep its log for the receiver of the last snapshot.
      Object.assign(limits, { raftLogBytesAwaitedMax: 256 });
      cluster.timeline.after(300, () => Object.assign(limits, { raftLogBytesAwaitedMax }));
      for (let left = 12; left > 0; left--) {
        client.ask(leader, { kind: 'put', key: 'k2', value: client.value() }, false, () => {});
      }
      if (plan.flushMs > 100) {
        cutOff(cluster, [victim], 500);
        later(cluster, 750, () =>
          operator.run(leader, () => leader.replica.transferLeadership(successor)),
        );
        return;
      }
      // The victim gets the entries, but neither acknowledges them nor hears of the last commit.
      network.link(victim.number, from.number).change({ isCut: true }, 300);
      const lastIndex = leader.replica.commit + 12;
      judge.onApplied = (entry, _view, isFirst) => {
        if (!isFirst || entry.index !== lastIndex || !cluster.isInjectingFaults) return;
        network.link(from.number, victim.number).change({ isCut: true }, 300);
        cutOff(cluster, [other], 900);
      };
    });
  },
};

/** Requests that collide, change nothing, or go to a follower. */
function meddle(stage: Stage): void {
  const { cluster, operator, random } = stage;
  repeat(stage, 3000, (leader) => {
    const at = cluster.anyRunning(random) ?? leader;
    const { id, peerUrls } = oneOf(random, leader.replica.view().members.list());
    const { cluster: service } = at.served.services;
    const requests = [
      () => service.memberUpdate({ id, peerUrls: [...peerUrls] }),
      () => service.memberUpdate({ id: 1n as MemberId, peerUrls: [...peerUrls] }),
      () => at.replica.transferLeadership(at.replica.memberId),
    ];
    for (let left = 1 + random.below(2); left > 0; left--)
      operator.run(at, oneOf(random, requests));
  });
}

const AIMS = [
  REPLACED_VOTERS,
  TORN_APPENDS,
  REPLACED_VOTERS,
  LONG_ENTRIES,
  EXPIRING_LEASES,
  NEEDLESS_SNAPSHOTS,
];

export function aimOf(seed: number): Aim {
  const aim = must(AIMS[seed % AIMS.length], 'a seed has an aim');
  return {
    plan: aim.plan,
    start(stage) {
      for (const { disk } of stage.cluster.machines) disk.sectorBytes = SECTOR_BYTES;
      aim.start(stage);
      if (stage.random.below(3) === 0) meddle(stage);
    },
  };
}

function later(cluster: Cluster, ms: number, fn: () => void): void {
  cluster.timeline.after(ms, () => {
    if (cluster.isInjectingFaults) fn();
  });
}

/** Calls `act` at random intervals, if there is a leader that others can join. */
function repeat(stage: Stage, msMax: number, act: (leader: Running) => void): void {
  const { cluster, random } = stage;
  later(cluster, msMax / 4 + random.below((msMax * 3) / 4), () => {
    const leader = cluster.running.find(({ replica }) => replica.isLeader);
    if (leader !== undefined && leader.replica.view().clusterVersion !== '') act(leader);
    repeat(stage, msMax, act);
  });
}

function machinesOf({ machines }: Cluster, ids: readonly MemberId[]): readonly Machine[] {
  return machines.filter(({ memberId }) => memberId !== null && ids.includes(memberId));
}

function cutOff({ machines, network }: Cluster, side: readonly Machine[], ms: number): void {
  for (const other of machines.filter((one) => !side.includes(one))) {
    for (const one of side) network.change(one.number, other.number, { isCut: true }, ms);
  }
}
