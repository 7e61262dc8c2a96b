/**
 * One run: a cluster runs under faults and load, is healed and must make progress, and then the
 * clients' history is checked. The run is fully determined by its seed.
 */

import { assert } from '../../../src/base/assert.ts';
import { EtcdError } from '../../../src/base/errors.ts';
import { onRareState } from '../../../src/base/rare-states.ts';
import type { Running } from '../../../src/kit/simulation/machine.ts';
import { seededRandom } from '../../../src/platform/random.ts';
import { type Member, memberJson } from '../../../src/replica/apply/members.ts';
import { checkHistory, type Operation } from '../../support/history.ts';
import { type Aim, aimOf } from './aims.ts';
import { describeAuthAndV2, expiringV2Key } from './auth-and-v2.ts';
import { Client } from './clients.ts';
import { Cluster } from './cluster.ts';
import { DataLoss } from './data-loss.ts';
import { Faults } from './faults.ts';
import { LeaseHolder } from './lease-holders.ts';
import { LIVENESS_PLAN, Liveness } from './liveness.ts';
import { operate } from './operated/run.ts';
import { Operator } from './operator.ts';
import { Refusals } from './refusals.ts';
import { useSmallLimits } from './small-limits.ts';
import { WatchClient } from './watchers.ts';

export interface RunOptions {
  readonly isVerbose?: boolean;
  /** Heals only a quorum at first, and requires it to serve: `liveness.ts`. */
  readonly isLiveness?: boolean;
  /** Aims faults at moments that random ones almost never hit: `aims.ts`. */
  readonly isAimed?: boolean;
  /** Empties one disk after another: `data-loss.ts`. */
  readonly isEmptied?: boolean;
  /** Does what operators do, right and wrong: `operated/run.ts`. */
  readonly isOperated?: boolean;
}

export interface RunResult {
  readonly seed: number;
  readonly traceHash: string;
  readonly initialMembers: number;
  readonly virtualMs: number;
  readonly events: number;
  readonly revisions: number;
  readonly operations: number;
  readonly acknowledged: number;
  readonly counts: ReadonlyMap<string, number>;
  /** `null` if the run passed. */
  readonly failure: Error | null;
  /** The last lines of the trace, in a verbose run. */
  readonly lines: readonly string[];
}

const BUSY_MS_MIN = 15_000;
const BUSY_MS_MORE = 30_000;
/** The virtual time within which a healed cluster must converge. */
const CONVERGE_MS_MAX = 60_000;
const POLL_MS = 250;

export async function simulate(seed: number, options: RunOptions = {}): Promise<RunResult> {
  if (options.isOperated === true) return operate(seed, options.isVerbose ?? false);
  const random = seededRandom(BigInt(seed) * 1000n);
  const { isVerbose = false, isLiveness = false, isEmptied = false } = options;
  const aim = options.isAimed === true ? aimOf(seed) : null;
  const isStorm = !isLiveness && !isEmptied && aim === null && seed % 2 === 0;
  useSmallLimits(random, isStorm);
  const initialMembers =
    [isStorm || isLiveness || isEmptied ? 5 : 1, 3, 3, 5][random.below(4)] ?? 3;
  const plan = isLiveness ? LIVENESS_PLAN : aim?.plan(random);
  const cluster = new Cluster(seed, { initialMembers, isStorm, isVerbose, ...plan });
  cluster.clientsCancel = isLiveness || seed % 5 === 0;
  const liveness = isLiveness ? new Liveness(cluster, seededRandom(random.u64())) : null;
  const run = new Run(cluster, random, liveness, aim, isEmptied);
  let failure: Error | null = null;
  onRareState((state) => cluster.trace.count(`reached: ${state}`));
  try {
    await run.play();
  } catch (error) {
    failure = error instanceof Error ? error : new Error(String(error));
  }
  onRareState(null);
  const { trace, timeline, history, judge } = cluster;
  return {
    seed,
    traceHash: trace.hash,
    initialMembers: cluster.plan.initialMembers,
    virtualMs: timeline.nowMs,
    events: timeline.step,
    revisions: judge.log.at(-1)?.revision ?? 1,
    operations: history.length,
    acknowledged: history.filter(({ outcome }) => outcome.case === 'ok').length,
    counts: trace.counts,
    failure,
    lines: trace.lines,
  };
}

class Run {
  readonly #cluster: Cluster;
  readonly #faults: Faults;
  readonly #operator: Operator;
  readonly #watchers: readonly WatchClient[];
  readonly #liveness: Liveness | null;
  readonly #busyMs: number;
  readonly #startFaults: () => Promise<void>;
  #finals: readonly Operation[] = [];
  #last: Client;

  constructor(
    cluster: Cluster,
    random: ReturnType<typeof seededRandom>,
    liveness: Liveness | null,
    aim: Aim | null,
    isEmptied: boolean,
  ) {
    this.#liveness = liveness;
    this.#cluster = cluster;
    const own = (): ReturnType<typeof seededRandom> => seededRandom(random.u64());
    this.#busyMs = (BUSY_MS_MIN + random.below(BUSY_MS_MORE)) * (cluster.plan.isStorm ? 3 : 1);
    this.#faults = new Faults(cluster, own());
    const loss = new DataLoss(cluster, own(), isEmptied);
    // A member without its WAL does not vote, which would stop a cluster of under three voters.
    const keepsMembers = loss.kind === 'WAL' || liveness !== null || aim !== null;
    this.#operator = new Operator(cluster, own(), keepsMembers);
    const times = <T>(n: number, make: (i: number) => T): T[] =>
      Array.from({ length: n }, (_, i) => make(i));
    const clients = times(
      aim === null ? 3 + random.below(6) : 2 + random.below(3),
      (i) => new Client(`c${i}`, cluster, own()),
    );
    const holders = times(random.below(4), (i) => new LeaseHolder(i + 1, cluster, own()));
    this.#watchers = times(1 + random.below(4), (i) => new WatchClient(`w${i}`, cluster, own()));
    this.#last = new Client('last', cluster, own());
    for (const machine of cluster.machines) cluster.timeline.after(0, () => machine.boot());
    for (const actor of [...clients, ...holders, ...this.#watchers]) actor.start();
    if (!cluster.plan.isStorm) new Client('burst', cluster, own()).burst();
    const refusals = new Refusals(cluster);
    this.#startFaults = async () => {
      if (liveness?.hasRandomFaults === false) return;
      // A member without its WAL does not vote, so it could not be part of the healed quorum.
      const losesData = liveness === null && aim === null;
      if (losesData && loss.kind === 'rows') await loss.damageSharedRows();
      this.#operator.start();
      aim?.start({ cluster, operator: this.#operator, refusals, random: own() });
      if ((aim === null && !isEmptied) || random.below(3) === 0) this.#faults.start();
      if (losesData) loss.start();
      if (aim === null && !isEmptied && random.below(2) === 0) refusals.start(own());
    };
  }

  async play(): Promise<void> {
    await this.#startFaults();
    await (this.#liveness?.play() ?? this.#cluster.until(this.#busyMs));
    this.#cluster.isInjectingFaults = false;
    this.#cluster.trace.add(this.#cluster.timeline.nowMs, 'everything is healed');
    this.#cluster.heal();
    await this.#converge();
    this.#checkHistory();
  }

  async #converge(): Promise<void> {
    const { timeline } = this.#cluster;
    const endMs = timeline.nowMs + CONVERGE_MS_MAX;
    let why = 'it was never checked';
    while (timeline.nowMs < endMs) {
      await this.#cluster.until(POLL_MS);
      const reason = this.#reasonToWait();
      if (reason === null && (await this.#areEqual())) return;
      why = reason ?? 'it changed while its members were compared';
    }
    throw new Error(`the healed cluster does not converge: ${why}`);
  }

  /** Returns the running members if they match the leader's list, or else the reason to wait. */
  #members(): readonly Running[] | string {
    const { running } = this.#cluster;
    const leader = running.find(({ replica }) => replica.isLeader);
    if (leader === undefined) {
      // The quorum may need members that were added but never started.
      const furthest = running.reduce<Running | null>(
        (one, other) => (other.replica.applied > (one?.replica.applied ?? -1) ? other : one),
        null,
      );
      if (furthest !== null) this.#operator.startMembers(furthest);
      return 'there is no leader';
    }
    if (leader.replica.confState.votersOutgoing.length > 0) return 'a joint configuration';
    const members = leader.replica.view().members.list();
    const missing = members.filter(
      ({ id }) => !running.some(({ replica }) => replica.memberId === id),
    );
    if (missing.length > 0) {
      this.#operator.startMembers(leader);
      return `${missing.length} members do not run`;
    }
    if (running.length === members.length) return running;
    this.#stopOrphans(members);
    return 'removed members still run';
  }

  /** Stops removed members that know no current member. As in etcd, they would wait forever. */
  #stopOrphans(members: readonly Member[]): void {
    const { machines, judge } = this.#cluster;
    for (const machine of machines) {
      const replica = machine.running?.replica;
      if (replica === undefined || !judge.removed.has(replica.memberId)) continue;
      if (members.some(({ id }) => replica.view().members.get(id) !== null)) continue;
      machine.bootstrapFlags = null;
      machine.kill();
    }
  }

  #reasonToWait(): string | null {
    const members = this.#members();
    if (typeof members === 'string') return members;
    const { machines } = this.#cluster;
    if (machines.some(({ running, disk }) => running !== null && disk.backends.isDamaged))
      return 'a damaged row has not been repaired';
    for (const running of members.slice(0, 1)) this.#operator.freeSpace(running);
    if (this.#finals.length === 0) {
      this.#writeFinals(members);
      return 'the last writes are in flight';
    }
    for (const { outcome } of this.#finals) {
      if (outcome.case !== 'ok') {
        this.#writeFinals(members);
        return 'the last writes did not succeed';
      }
    }
    // The clients have stopped renewing. Only the liveness probes take leases that outlast the run.
    const leases = members.flatMap(({ replica }) => {
      const { lessor } = replica.view();
      return lessor
        .leases()
        .filter((id) => (lessor.get(id)?.ttlSeconds ?? 0) < CONVERGE_MS_MAX / 2000);
    });
    if (leases.length > 0) return `abandoned lease ${leases[0]} has not expired`;
    const [v2Key] = members.flatMap(({ replica }) => expiringV2Key(replica.view()) ?? []);
    if (v2Key !== undefined) return `v2 key ${v2Key} has not expired`;
    const applied = members.map(({ replica }) => replica.applied);
    if (members.some(({ replica }) => replica.applied < replica.commit))
      return 'committed entries are not applied';
    if (new Set(applied).size > 1) return `the applied indexes are ${applied.join(', ')}`;
    if (this.#watchers.some((watcher) => !watcher.isCaughtUp)) return 'a watcher is behind';
    return null;
  }

  #writeFinals(members: readonly Running[]): void {
    const pending = this.#finals.some(
      ({ end, outcome }) => end === null && outcome.case === 'unknown',
    );
    if (pending && this.#finals.every(({ start }) => start > this.#cluster.timeline.step - 5000))
      return;
    const writers = members.filter(({ replica }) => !replica.isLearner);
    this.#finals = writers.map((running) => {
      const request = { kind: 'put', key: 'last', value: this.#last.value() } as const;
      return this.#last.ask(running, request, false, () => {}, CONVERGE_MS_MAX);
    });
  }

  async #areEqual(): Promise<boolean> {
    const members = this.#members();
    assert(typeof members !== 'string', 'the cluster has converged');
    const compared = areEqual(members);
    let isDone = false;
    const done = (): void => {
      isDone = true;
    };
    compared.then(done, done);
    // Long scans yield to the event loop, so the simulation must keep running.
    const isCompared = await this.#cluster.until(CONVERGE_MS_MAX, () => isDone);
    assert(isCompared, 'the comparison finishes in time');
    return compared;
  }

  #checkHistory(): void {
    const { history, judge } = this.#cluster;
    const revision = judge.log.at(-1)?.revision ?? 1;
    const watches = this.#watchers.flatMap((watcher) => watcher.records(revision));
    const violations = checkHistory({ operations: history, log: judge.log, watches });
    if (violations.length === 0) return;
    const list = violations.slice(0, 10).map(({ rule, message }) => `${rule}: ${message}`);
    throw new Error(`the history has ${violations.length} violations:\n${list.join('\n')}`);
  }
}

/**
 * Throws if members that have applied the same entries differ. Returns false if a commit index
 * advanced during the comparison, which makes it inconclusive.
 */
export async function areEqual(members: readonly Running[]): Promise<boolean> {
  const committed = (): string => members.map(({ replica }) => replica.commit).join();
  const before = committed();
  const states = await Promise.all(members.map(describeState));
  if (committed() !== before) return false;
  if (new Set(states).size > 1) throw new Error(`members differ:\n${states.join('\n')}`);
  return true;
}

/** The state that must be equal on all members. */
async function describeState({ replica }: Running): Promise<string> {
  const { store, members, lessor, clusterVersion, appliedIndex } = replica.view();
  const { voters, learners, votersOutgoing } = replica.confState;
  const hash = await replica.hashKv(0);
  const sum = hash instanceof EtcdError ? hash.message : hash.hash;
  const leases = [...lessor.leases()].sort().map((id) => {
    const lease = lessor.get(id);
    return `${id}:${lease?.ttlSeconds}:${[...(lease?.keys ?? [])].sort().join()}`;
  });
  return [
    `applied ${appliedIndex}, revision ${store.revision}, compacted ${store.compactRevision}`,
    `hash ${sum}, keys ${store.keyCount}, leases [${leases.join(' ')}]`,
    `members ${members
      .list()
      .map((member) => memberJson(member))
      .join(' ')}`,
    `removed ${[...members.removed()].sort().join()}, version ${clusterVersion}`,
    `voters ${voters.join()}, learners ${learners.join()}, leaving ${votersOutgoing.join()}`,
    describeAuthAndV2(replica.view()),
  ].join(', ');
}
