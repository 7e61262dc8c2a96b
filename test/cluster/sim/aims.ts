/**
 * The aimed mode. Each seed steers the cluster into one rare state, and strikes at that moment. A
 * third of the seeds add the random faults. All disks have sectors of 512 bytes.
 */

import { must } from '../../../src/base/assert.ts';
import { limits } from '../../../src/base/limits.ts';
import type { Random } from '../../../src/base/ports.ts';
import type { LeaseId, MemberId } from '../../../src/base/types.ts';
import type { MemberStep } from '../../../src/cluster/member-changes.ts';
import { effective } from '../../../src/config/start.ts';
import { type ClusterPlan, oneOf } from '../../../src/kit/simulation/cluster.ts';
import type { Machine, Running } from '../../../src/kit/simulation/machine.ts';
import type { StateMachine } from '../../../src/replica/apply/state-machine.ts';
import { requestedIndex } from '../../../src/replica/snapshot/snapshot-request.ts';
import { changeAuth, changeV2 } from './auth-and-v2.ts';
import { Client } from './clients.ts';
import type { Cluster } from './cluster.ts';
import { REPAIRING } from './data-loss.ts';
import type { Operator } from './operator.ts';
import { FIREWALL_MS, type Refusals } from './refusals.ts';

interface Stage {
  readonly cluster: Cluster;
  readonly operator: Operator;
  readonly refusals: Refusals;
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
    initialMembers: oneOf(random, [1, 2, 3, 3, 3, 3, 3, 4]),
    lateMsMax: oneOf(random, [0, 10, 150]),
    flushMs: oneOf(random, [0, 100]),
    settings: { maxLearners: 3, strictReconfigCheck: random.below(5) === 0, quotaBackendBytes: 0 },
  }),

  start(stage) {
    const { cluster, random } = stage;
    cluster.judge.onApplied = (entry, view, isFirst) => {
      if (entry.type !== 'conf-change-v2' || random.below(isFirst ? 2 : 12) > 0) return;
      const applier = cluster.machines.find(({ running }) => running?.replica.view() === view);
      if (applier !== undefined) strikeJointChange(stage, applier, view as StateMachine);
    };
    keepReplacingVoters(stage);
  },
};

function keepReplacingVoters(stage: Stage): void {
  const { operator, random } = stage;
  let learnersWanted = 1 + random.below(3);
  repeat(stage, 400, (leader) => {
    const members = leader.replica.view().members.list();
    const learners = members.filter(({ isLearner }) => isLearner);
    const [spare] = operator.spares(members);
    operator.startMembers(leader);
    if (members.some(({ name }) => name === '')) return;
    if (learners.length < learnersWanted && spare !== undefined) {
      const request = { peerUrls: [spare.peerUrl], isLearner: true };
      operator.run(leader, () => leader.api.services.cluster.memberAdd(request));
    } else if (learners.length > 0) {
      learnersWanted = 1 + random.below(3);
      replaceVoters(stage, leader, random.below(4) === 0 ? spare : undefined);
    }
  });
}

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
    await leader.api.changeMembers(steps);
    if (leader.proc.hasExited) return;
    cluster.trace.count('joint changes made');
    if (kept === 0) cluster.trace.count('joint changes that replace all voters');
    // Once the call has succeeded, an operator may switch the removed members off.
    if (!hasRunningQuorum || random.below(2) === 0) return;
    const retired = machinesOf(cluster, gone);
    cluster.timeline.after(0, () => {
      for (const machine of retired.filter(({ forcesNewCluster }) => !forcesNewCluster)) {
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
  if (confState.votersOutgoing.length > 1 && random.below(2) === 0) {
    // All members restart from a joint configuration that they have flushed.
    cutOff(cluster, incoming, 2000);
    later(cluster, 1500, () => {
      for (const machine of cluster.machines.filter(({ proc }) => proc !== null)) {
        cluster.downtimes.set(machine, 10 + random.below(400));
        machine.losePower();
      }
    });
    return;
  }
  // The new voters do not learn that the entry is committed.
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
 * membership changes again and a snapshot arrives. At that moment the follower is shut down, or is
 * still writing to its WAL, or goes on to lose power while it installs the snapshot.
 */
const LONG_ENTRIES: Aim = {
  plan() {
    Object.assign(limits, {
      ...{ turnMsMax: 10, stepKeysMax: 1, raftLogStepEntries: 1 },
      ...{ applyBytesMax: 2 * KIB, appendBytesMax: 64 * KIB, raftLogBytesAwaitedMax: 256 },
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
      const { cluster: service } = leader.api.services;
      const { learners } = leader.replica.confState;
      const [[id], [spare]] = [learners, operator.spares(members.list())];
      if (learners.length !== 1) isAdding = learners.length === 0;
      operator.run(leader, async () => {
        if (!isAdding) await service.memberRemove({ id: must(id, 'there is a learner') });
        else if (spare) await service.memberAdd({ peerUrls: [spare.peerUrl], isLearner: true });
      });
    };
    repeat(stage, 5000, (leader) => {
      const others = leader.replica.confState.voters.filter((id) => id !== leader.replica.memberId);
      const [victim] = machinesOf(cluster, others.length > 0 ? [oneOf(random, others)] : []);
      if (victim?.running == null) return;
      const { running } = victim;
      const leaveBehind = (): void => {
        cutOff(cluster, [victim], 1500);
        later(cluster, 200, () => changeLearners(leader));
        later(cluster, 400, () => fill(client, leader, 8));
      };
      const [onBegun, onSnapshot] = oneOf(random, [
        [leaveBehind, () => victim.stop()],
        [leaveBehind, () => victim.interruptAfter(1 + random.below(2), 'power loss')],
        [() => holdNextAppend(cluster, running, leaveBehind), () => {}],
      ] as const);
      prolongNextEntry(cluster, running, onBegun, onSnapshot);
      client.ask(leader, { kind: 'put', key: 'k1', value: client.value() }, false, () => {});
      client.ask(leader, { kind: 'delete', key: 'k1', rangeEnd: 'k4' }, false, () => {});
      changeLearners(leader);
    });
  },
};

/** Makes the next entry that takes several steps last until a snapshot arrives. */
function prolongNextEntry(
  { timeline }: Cluster,
  { proc, replica, started: { raft } }: Running,
  onBegun: () => void,
  onSnapshot: () => void,
): void {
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
      if (message.type === 'snap' && raft.snapshotPending) onSnapshot();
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

/** Makes the next WAL append last until a snapshot has arrived, and the entries that follow it. */
function holdNextAppend(
  { timeline }: Cluster,
  { proc, started: { raft, wal } }: Running,
  onBegun: () => void,
): void {
  if (Object.hasOwn(wal, 'append')) return;
  wal.append = async (batch) => {
    Reflect.deleteProperty(wal, 'append');
    onBegun();
    const untilMs = timeline.nowMs + LONG_ENTRY_MS_MAX;
    while (!raft.snapshotPending && timeline.nowMs < untilMs) await proc.sleep(20);
    await proc.sleep(300);
    await wal.append(batch);
  };
}

/**
 * A member falls behind again and again, and loses power around the WAL record of its snapshot:
 * the record is torn, or the committed entries that came with it are not written yet.
 */
const TORN_INSTALLS: Aim = {
  plan() {
    Object.assign(limits, { raftLogStepEntries: 1, raftLogBytesAwaitedMax: 256 });
    // Only full probes, which Go's etcd sends, bring entries before the snapshot is acknowledged.
    Object.assign(limits, { probeBytesMax: 64 * KIB, repeatedProbeBytesMax: 64 * KIB });
    const settings = { snapshotCatchupEntries: 5, quotaBackendBytes: 0, preVote: true };
    return { initialMembers: 3, lateMsMax: 0, flushMs: 0, settings };
  },

  start(stage) {
    const { cluster, operator, random } = stage;
    const client = new Client('filler', cluster, random);
    let isDeposed = false;
    const victim = must(cluster.machines[random.below(3)], 'there are three members');
    victim.disk.tearsLastSector = true;
    cluster.judge.onJoined = ({ memberId, wal }) => {
      if (memberId !== victim.memberId) return;
      const save = wal.saveSnapshot.bind(wal);
      wal.saveSnapshot = async (metadata, hardState = null) => {
        if (hardState === null || !cluster.isInjectingFaults) return save(metadata, hardState);
        cluster.downtimes.set(victim, 10 + random.below(100));
        const isTorn = !isDeposed;
        isDeposed = false;
        if (isTorn) victim.interruptAfter(0, 'torn write');
        await save(metadata, hardState);
        if (!isTorn) victim.interruptAfter(0, 'power loss');
      };
    };
    repeat(stage, 700, (leader) => {
      const { running } = victim;
      if (running === null) return;
      if (isDeposed) return running === leader ? undefined : fill(client, leader, 6);
      if (running === leader) {
        // Give the old leader a log that extends past the snapshot it will receive. That snapshot
        // then has to wait for the WAL write of the new term.
        isDeposed = true;
        cutOff(cluster, [victim], 3000);
        fill(client, running, 80);
        later(cluster, 2500, () => holdNextAppend(cluster, running, () => {}));
      } else if (random.below(4) === 0) {
        operator.run(leader, () => leader.replica.transferLeadership(running.replica.memberId));
      } else {
        cutOff(cluster, [victim], 200);
        fill(client, leader, 8);
      }
    });
  },
};

/**
 * A follower loses its backend after its WAL was purged. Its peers ignore its requests for a snapshot,
 * as Go's etcd does, so it has to force a leader change.
 */
const IGNORED_REPAIRS: Aim = {
  plan() {
    Object.assign(limits, { walSegmentBytes: 6 * KIB, walBytesPerSnapshotMax: 6 * KIB });
    const settings = { quotaBackendBytes: 0, preVote: true };
    return { initialMembers: 3, lateMsMax: 10, flushMs: 0, settings };
  },

  start(stage) {
    const { cluster, random } = stage;
    const { snapDir } = effective(cluster.config);
    const victim = must(cluster.machines[random.below(3)], 'there are three members');
    cluster.network.isIgnored = (message) => requestedIndex(message) !== null;
    let replacements: number | null = null;
    cluster.explains = (machine, problem) =>
      machine === victim &&
      (/it is unverified/.test(problem) ||
        (REPAIRING.test(problem) && machine.disk.backends.replacements === replacements));
    repeat(stage, 2000, (leader) => {
      if (victim.running === null || victim.running.replica.wal.snapshotIndex === 0) return;
      // It reaches only the leader, so no other member can take over the leadership.
      const others = random.below(2) === 0 ? [] : cluster.machines;
      for (const other of others.filter(({ running }) => running !== leader)) {
        cluster.network.change(victim.number, other.number, { isCut: true }, 4000);
      }
      cluster.trace.count('fault: missing backend');
      cluster.downtimes.set(victim, 10);
      replacements = victim.disk.backends.replacements;
      victim.kill();
      void victim.disk.lose(`${snapDir}/db`);
    });
  },
};

/**
 * All members but one are lost, often in the middle of a joint change. The survivor, which may be a
 * learner or a leaving voter, starts with `--force-new-cluster`, and the cluster grows again.
 */
const FORCED_CLUSTERS: Aim = {
  plan: () => ({
    ...{ initialMembers: 3, lateMsMax: 10, flushMs: 0 },
    settings: { maxLearners: 3, strictReconfigCheck: false, quotaBackendBytes: 0 },
  }),

  start(stage) {
    const { cluster, random } = stage;
    const { judge, machines } = cluster;
    const loseAllButOne = (): void => {
      // No acknowledged write may be lost if the survivor has it, even if it does not know that.
      const fit = machines.filter(({ running }) => running && judge.hasAllApplied(running.started));
      if (fit.length === 0) return;
      const survivor = oneOf(random, fit);
      cluster.trace.count('fault: all members but one are lost');
      for (const machine of machines) if (machine !== survivor) machine.bootstrapFlags = null;
      survivor.forcesNewCluster = true;
      cluster.downtimes.set(survivor, 100);
      for (const machine of machines) machine.losePower();
      // The survivor of an earlier recovery would take the setting for a forgotten one.
      void survivor.disk.lose('data/member/forced');
      for (let crashes = random.below(2); crashes > 0; crashes--) {
        const crash = { ms: 100, onEffect: () => {} };
        cluster.faultsOf(survivor).interrupt(10 + random.below(15), 'power loss', crash);
      }
    };
    judge.onApplied = (entry, view, isFirst) => {
      const isJoint = entry.type === 'conf-change-v2';
      const isShared = (view as StateMachine).confState.voters.length > 1;
      if (isFirst && isShared && random.below(isJoint ? 4 : 200) === 0) {
        later(cluster, 0, loseAllButOne);
      }
    };
    keepReplacingVoters(stage);
  },
};

/** Users, roles and v2 keys change while members restart, and catch up by snapshot. */
const AUTH_AND_V2: Aim = {
  plan() {
    Object.assign(limits, { raftLogStepEntries: 1, raftLogBytesAwaitedMax: 4 * KIB });
    const settings = { snapshotCatchupEntries: 5, quotaBackendBytes: 0 };
    // On the slowest disks, the short log is gone before a snapshot has been loaded.
    return { initialMembers: 3, lateMsMax: 10, flushMs: 100, settings };
  },

  start(stage) {
    const { cluster, operator, random } = stage;
    cluster.usesAuth = true;
    for (const change of [changeAuth, changeV2]) {
      repeat(stage, 300, (leader) => {
        const at = cluster.anyRunning(random) ?? leader;
        operator.run(at, () => change(at, random));
      });
    }
    repeat(stage, 5000, () => {
      const victim = must(cluster.machines[random.below(3)], 'there are three members');
      cluster.downtimes.set(victim, oneOf(random, [10, 1500]));
      victim.losePower();
    });
  },
};

/** The leader changes or stalls just as a lease expires, is renewed, or gets a checkpoint. */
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
        const { ttl } = await at.api.services.lease.renew({ id });
        if (ttl > 0 && !at.proc.hasExited) judge.promised(id, ttl, began);
      });
    let leases = 0n;
    const firstFault = BigInt(random.below(4));
    let busyUntilMs = 0;
    repeat(stage, 1000, (leader) => {
      if (timeline.nowMs < busyUntilMs) return;
      const id = (1_000_000n + ++leases) as LeaseId;
      const [from] = machinesOf(cluster, [leader.replica.memberId]);
      const next = cluster.running.find((one) => one !== leader);
      if (from === undefined || next === undefined) return;
      const handOver = (): void =>
        operator.run(leader, () => leader.replica.transferLeadership(next.replica.memberId));
      const atExpiry = [
        // The revocation waits at a leader that is unaware of its successor, which renews the lease.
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
      // The four faults take turns, because each would spoil the others.
      const turn = Number(leases + firstFault) % 4;
      if (turn === 3) {
        busyUntilMs = timeline.nowMs + FIREWALL_MS;
        return later(cluster, random.below(1000), () => stage.refusals.firewall([from]));
      }
      const fault = atExpiry[turn];
      const ttl = fault === undefined ? 6 : 2;
      busyUntilMs = timeline.nowMs + (fault === atExpiry[0] ? 4000 : 9000);
      operator.run(leader, async () => {
        await leader.api.services.lease.leaseGrant({ id, ttl });
        if (fault !== undefined) return later(cluster, ttl * 1000, fault);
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
  plan() {
    Object.assign(limits, {
      raftLogStepEntries: 1,
      appendsInflightMax: 100,
      appendBytesMax: 64 * KIB,
    });
    const settings = { snapshotCatchupEntries: 5, quotaBackendBytes: 0, preVote: true };
    return { initialMembers: 3, lateMsMax: 0, flushMs: 100, settings };
  },

  start(stage) {
    const { cluster, operator, random } = stage;
    const { judge, network } = cluster;
    const client = new Client('filler', cluster, random);
    // The pacer would withhold the last entry from a follower that does not respond.
    network.isPaced = false;
    const { raftLogBytesAwaitedMax } = limits;
    repeat(stage, 4000, (leader) => {
      const { memberId, confState } = leader.replica;
      const [from] = machinesOf(cluster, [memberId]);
      const [victim, other] = machinesOf(cluster, confState.voters).filter((one) => one !== from);
      const successor = other?.memberId ?? null;
      if (!from || !victim || !other || successor === null) return;
      // For a moment, the leader does not keep its log for the receiver of the last snapshot.
      Object.assign(limits, { raftLogBytesAwaitedMax: 256 });
      cluster.timeline.after(300, () => Object.assign(limits, { raftLogBytesAwaitedMax }));
      fill(client, leader, 12);
      if (random.below(3) === 0) {
        cutOff(cluster, [victim], 200);
        const { raft } = leader.started;
        const { takeReady } = raft;
        raft.takeReady = () => {
          const ready = takeReady();
          if (!ready.send.some(({ type }) => type === 'snap')) return ready;
          raft.takeReady = takeReady;
          // The snapshot's flush has to wait for this one, and then includes the next term's entry.
          leader.replica.flush().catch(() => {});
          later(cluster, 0, () =>
            operator.run(leader, () => leader.replica.transferLeadership(successor)),
          );
          return ready;
        };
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
    const { cluster: service } = at.api.services;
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
  TORN_INSTALLS,
  IGNORED_REPAIRS,
  FORCED_CLUSTERS,
  AUTH_AND_V2,
];

export function haveSameAim(seed: number, other: number): boolean {
  return AIMS[seed % AIMS.length] === AIMS[other % AIMS.length];
}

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
    const leader = cluster.leader?.running ?? null;
    if (leader !== null && leader.replica.view().clusterVersion !== '') act(leader);
    repeat(stage, msMax, act);
  });
}

function fill(client: Client, at: Running, puts: number): void {
  for (let left = puts; left > 0; left--) {
    client.ask(at, { kind: 'put', key: 'k2', value: client.value() }, false, () => {});
  }
}

function machinesOf({ machines }: Cluster, ids: readonly MemberId[]): readonly Machine[] {
  return machines.filter(({ memberId }) => memberId !== null && ids.includes(memberId));
}

function cutOff({ machines, network }: Cluster, side: readonly Machine[], ms: number): void {
  for (const other of machines.filter((one) => !side.includes(one))) {
    for (const one of side) network.change(one.number, other.number, { isCut: true }, ms);
  }
}
