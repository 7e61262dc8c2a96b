/**
 * Faults that destroy data on one member at a time: a damaged backend, single damaged rows, or a
 * lost WAL. A member's error fails the run unless one of these faults explains it.
 */

import { dirname } from 'node:path/posix';
import { must } from '../../../src/base/assert.ts';
import { limits } from '../../../src/base/limits.ts';
import type { Random } from '../../../src/base/ports.ts';
import type { RowKey } from '../../../src/base/types.ts';
import { effective } from '../../../src/config/start.ts';
import { oneOf } from '../../../src/kit/simulation/cluster.ts';
import type { RowDamage } from '../../../src/kit/simulation/damageable-engine.ts';
import type { Machine, Running } from '../../../src/kit/simulation/machine.ts';
import { LOST_LOG } from '../../../src/raft/validation.ts';
import type { Cluster } from './cluster.ts';
import { selfJoinOf } from './self-join.ts';

const RETRY_MS = 200;
const CALM_MS_MAX = 20_000;
const LAG_SECONDS_MAX = 5;
const CANNOT_JOIN = /^(cannot fetch cluster info|error validating peerURLs|incompatible with)/;
export const REPAIRING = /^(found damage in the backend|backend is damaged)/;

/** Injected damage, tracked until the member runs on an intact backend again. */
interface Damage {
  readonly machine: Machine;
  readonly replacements: number;
  readonly before: Running;
}

export class DataLoss {
  readonly kind: 'none' | 'rows' | 'backend' | 'WAL';
  readonly #cluster: Cluster;
  readonly #random: Random;
  /** Whether an emptied member restarts with `--ext-join`. */
  readonly #joins: boolean;
  #damage: Damage | null = null;
  readonly #removedWithDamage = new Set<Machine['memberId']>();
  /** The member that may lose its disk now, whatever it is doing, and again while it recovers. */
  #withoutWal: Machine | null = null;

  /** With `isEmptied`, the kind is always a lost WAL. */
  constructor(cluster: Cluster, random: Random, isEmptied = false) {
    this.#cluster = cluster;
    this.#random = random;
    const { isStorm, initialMembers } = cluster.plan;
    const kind = isEmptied ? 'WAL' : oneOf(random, ['rows', 'backend', 'backend', 'WAL'] as const);
    const isSpared = kind === 'rows' && random.below(4) === 0;
    this.kind = isSpared || isStorm || initialMembers < 3 ? 'none' : kind;
    this.#joins = this.kind === 'WAL' && cluster.plan.seed % 3 === 0;
    // A member needs its peers only if its WAL has been purged.
    if (this.kind === 'rows' || (this.kind === 'backend' && random.below(2) === 0)) {
      Object.assign(limits, { walSegmentBytes: 6 * 1024 });
    }
    cluster.explains = (machine, problem) => this.#explains(machine, problem);
  }

  start(ms = 500 + this.#random.below(2000)): void {
    if (this.kind === 'none') return;
    if (this.kind === 'WAL') return this.#emptyDisks(RETRY_MS);
    this.#after(ms, () => {
      const voters = this.#healthyVoters();
      if (voters.length < 3) return this.start(RETRY_MS);
      const victim = oneOf(this.#random, voters);
      const strike = (): void => {
        if (this.#healthyVoters().includes(victim)) this.#strike(victim);
        this.start();
      };
      const isAtOnce = (this.#random.below(4) === 0) !== (this.kind === 'rows');
      if (isAtOnce) strike();
      else this.#leaveAmongLaggards(victim, voters, strike);
    });
  }

  /**
   * Damages a value and then a record that every peer can supply, and waits for each repair. Call it
   * before other faults begin: they leave few moments at which all voters are healthy.
   */
  async damageSharedRows(): Promise<void> {
    for (const kind of ['value', 'record'] as const) {
      const row = await this.#sharedRow();
      if (row === undefined) return;
      const machine = oneOf(this.#random, this.#healthyVoters());
      this.#noteDamage(machine, `damaged a shared ${kind}`);
      machine.disk.backends.damageRow(row, kind);
    }
    await this.#sharedRow();
  }

  /** Waits until all voters are healthy, and returns a row that they have all flushed. */
  async #sharedRow(): Promise<RowKey | undefined> {
    for (let ms = 0; ms < CALM_MS_MAX; ms += RETRY_MS) {
      await this.#cluster.until(RETRY_MS);
      const flushed = this.#healthyVoters().map(({ disk }) => disk.backends.revisionRows());
      const row = flushed[0]?.findLast((one) => flushed.every((rows) => rows.includes(one)));
      if (row !== undefined) return row;
    }
    return undefined;
  }

  #emptyDisks(ms: number): void {
    this.#after(ms, () => {
      const voters = this.#healthyVoters();
      const areAllHealthy =
        voters.length === this.#cluster.plan.initialMembers &&
        voters.every(({ running }) => !running?.replica.awaited);
      const victim = this.#withoutWal;
      if (victim !== null && (!areAllHealthy || this.#random.below(3) > 0)) {
        const strike = (): void => {
          this.#empty(victim);
          const isSoon = this.#random.below(4) === 0;
          this.#emptyDisks(isSoon ? this.#random.below(1000) : 5000 + this.#random.below(5000));
        };
        if (!areAllHealthy || this.#random.below(5) === 0) strike();
        else if (this.#random.below(2) === 0) this.#leaveAmongLaggards(victim, voters, strike);
        else this.#leaveWithDeposedLeader(victim, voters, strike);
      } else if (areAllHealthy) this.#chooseVictim(voters);
      else this.#emptyDisks(RETRY_MS);
    });
  }

  /**
   * These are the limits in docs/internals/raft.md: one member at a time loses its disk, and the others have
   * stored that it has run.
   */
  #chooseVictim(voters: readonly Machine[]): void {
    const { walDir } = effective(this.#cluster.config);
    let left = voters.length;
    for (const { running, disk } of voters) {
      running?.proc.run(() => {
        const stored = async (): Promise<void> => {
          await running.replica.flush();
          if (!(await disk.list(dirname(walDir))).includes('wal-lost')) left--;
        };
        // Another fault may have hit the disk, in which case the victim stays the same.
        stored().catch(() => {});
      });
    }
    const choose = (tries: number): void => {
      if (left > 0 && tries > 0) return this.#after(RETRY_MS, () => choose(tries - 1));
      if (left === 0) this.#withoutWal = oneOf(this.#random, voters);
      this.#emptyDisks(this.#random.below(1000));
    };
    choose(15);
  }

  #empty(machine: Machine): void {
    const { config, trace } = this.#cluster;
    const { disk, bootstrapFlags, running } = machine;
    if (bootstrapFlags === null) return;
    if (running?.replica.awaited) trace.count('disks emptied during a recovery');
    const initialClusterState = oneOf(this.#random, ['new', 'new', 'existing'] as const);
    machine.bootstrapFlags = { ...bootstrapFlags, initialClusterState };
    const name = running !== null && this.#random.below(3) === 0 ? 'lost WAL' : 'lost disk';
    const flags = this.#joins ? '--ext-join' : `cluster state ${initialClusterState}`;
    machine.note(`fault: ${name}, and a start with ${flags}`);
    trace.count(`fault: ${name}`);
    trace.count(`disks emptied with ${flags}`);
    machine.kill();
    if (machine.memberId !== null) this.#cluster.judge.emptied(machine.memberId);
    if (this.#joins) {
      machine.selfJoin = selfJoinOf(this.#cluster, machine);
      machine.memberId = null;
    }
    if (name === 'lost disk') disk.replace();
    else void disk.lose(effective(config).walDir);
    this.#after(10, () => machine.boot());
    // Sometimes cut the power too: the member must persist that it has lost its WAL.
    if (this.#random.below(3) > 0) return;
    this.#after(20 + this.#random.below(1500), () => machine.losePower());
  }

  /**
   * A leader is elected while the victim is down, so it expects nothing of the victim's log. It is
   * then suspended and replaced with the victim's help. After the fault, the victim reaches only the
   * former leader and the followers that were suspended with it.
   */
  #leaveWithDeposedLeader(victim: Machine, voters: readonly Machine[], strike: () => void): void {
    const cluster = this.#cluster;
    const until = (isReached: () => boolean, then: () => void, tries = 40): void => {
      if (isReached() || tries === 0) then();
      else this.#after(RETRY_MS, () => until(isReached, then, tries - 1));
    };
    const termOf = (one?: Machine): number => one?.running?.replica.view().appliedTerm ?? 0;
    const first = termOf(cluster.leader);
    cluster.downtimes.set(victim, 10_000);
    victim.kill();
    cluster.leader?.kill();
    const suspend = (): void => {
      const { leader } = cluster;
      if (leader === undefined || leader === victim) return strike();
      const followers = voters.filter((one) => one !== victim && one !== leader);
      const side = [leader, ...followers.slice(0, (voters.length - 3) / 2)];
      const term = termOf(leader);
      const paused = side.map(({ proc }) => proc);
      for (const proc of paused) proc?.pause();
      const cut = (): void => this.#cutOff(side, RETRY_MS + 1);
      victim.boot();
      const isReplaced = (): boolean => {
        cut();
        return termOf(victim) > term && victim.running?.replica.awaited === null;
      };
      until(isReplaced, () => {
        if (termOf(victim) > term) cluster.trace.count('disks emptied beside a deposed leader');
        this.#cutOff([victim, ...side], 3000 + this.#random.below(3000));
        strike();
        this.#after(200, () => {
          for (const proc of paused) proc?.resume();
        });
      });
    };
    until(() => termOf(cluster.leader) > first, suspend);
  }

  /** Returns all voters, or none if any is down, unpublished or still damaged. */
  #healthyVoters(): readonly Machine[] {
    const { machines, running, judge } = this.#cluster;
    const ids = running.find(({ replica }) => replica.isLeader)?.replica.confState.voters ?? [];
    const voters = machines.filter(
      ({ running }) => running !== null && ids.includes(running.replica.memberId),
    );
    const knowsAll = ({ running }: Machine): boolean =>
      ids.every((id) => running?.replica.view().members.get(id)?.clientUrls.length);
    const damage = this.#damage;
    if (damage !== null) {
      const { running: now, bootstrapFlags } = damage.machine;
      const isRemoved =
        bootstrapFlags === null || judge.removed.has(damage.before.replica.memberId);
      const isDamaged =
        this.kind === 'rows' ? damage.machine.disk.backends.isDamaged : now === damage.before;
      if (!isRemoved && (now === null || isDamaged)) return [];
      if (isRemoved) this.#removedWithDamage.add(damage.before.replica.memberId);
      this.#damage = null;
    }
    return voters.length === ids.length && voters.every(knowsAll) ? voters : [];
  }

  /** A minority falls behind. After the fault, the victim reaches only that minority. */
  #leaveAmongLaggards(victim: Machine, voters: readonly Machine[], strike: () => void): void {
    const followers = voters.filter((one) => one !== victim && !one.running?.replica.isLeader);
    const laggards = followers.slice(0, Math.floor((voters.length - 1) / 2));
    // Their snapshots are then too old for the victim's WAL.
    const areStale = (): boolean => {
      const needed = victim.running?.replica.wal.snapshotIndex ?? 0;
      return laggards.every(({ running }) => (running?.replica.applied ?? needed) < needed);
    };
    const lag = (ms: number, extensions: number): void => {
      this.#cutOff(laggards, ms);
      this.#after(ms, () => {
        if (extensions > 0 && !areStale()) return lag(1000, extensions - 1);
        this.#cutOff([victim, ...laggards], 3000 + this.#random.below(3000));
        strike();
      });
    };
    lag(1000 + this.#random.below(3000), this.kind === 'backend' ? LAG_SECONDS_MAX : 0);
  }

  #cutOff(side: readonly Machine[], ms: number): void {
    const { machines, network } = this.#cluster;
    for (const other of machines.filter((one) => !side.includes(one))) {
      for (const one of side) network.change(one.number, other.number, { isCut: true }, ms);
    }
  }

  #strike(machine: Machine): void {
    const { config } = this.#cluster;
    const { disk, running, bootstrapFlags } = machine;
    if (running === null || bootstrapFlags === null) return;
    const { snapDir } = effective(config);
    const whileDown = (harm: () => unknown) => (): void => {
      machine.kill();
      harm();
      this.#after(10, () => machine.boot());
    };
    const damageRows = (kind: RowDamage) => (): void => {
      const rows = disk.backends.revisionRows();
      for (let left = Math.min(rows.length, 1 + this.#random.below(3)); left > 0; left--) {
        disk.backends.damageRow(oneOf(this.#random, rows), kind);
      }
    };
    const faults: Record<string, () => void> = {
      none: {},
      WAL: {},
      backend: {
        'corrupt backend': () => disk.backends.corrupt(),
        'missing backend': whileDown(() => disk.lose(`${snapDir}/db`)),
        'outdated backend': whileDown(() => disk.backends.rollBack()),
      },
      rows: { 'damaged values': damageRows('value'), 'damaged records': damageRows('record') },
    }[this.kind];
    const [name, inject] = oneOf(this.#random, Object.entries(faults));
    this.#noteDamage(machine, name);
    inject();
  }

  #noteDamage(machine: Machine, name: string): void {
    const before = must(machine.running, 'the victim runs');
    this.#damage = { machine, before, replacements: machine.disk.backends.replacements };
    machine.note(`fault: ${name}`);
    this.#cluster.trace.count(`fault: ${name}`);
  }

  #explains(machine: Machine, problem: string): boolean {
    if (CANNOT_JOIN.test(problem))
      return machine.bootstrapFlags?.initialClusterState === 'existing';
    if (machine === this.#withoutWal) return this.#remedyLostWal(machine, problem);
    const damage = this.#damage;
    // A removed member may still find the damage, after the next fault was allowed to begin.
    const isRemoved = this.#removedWithDamage.has(machine.memberId);
    if (!isRemoved && machine !== damage?.machine) return false;
    // A power loss may have taken the digest, or no second member could confirm a snapshot.
    if (/it is unverified|times within an hour/.test(problem)) return true;
    // A rebuilt backend has to open.
    const isUnreplaced = machine.disk.backends.replacements === damage?.replacements;
    return REPAIRING.test(problem) && (isRemoved || isUnreplaced);
  }

  #remedyLostWal(machine: Machine, problem: string): boolean {
    const { timeline, machines } = this.#cluster;
    if (this.#joins && /^this member's data is beyond repair.*it has no segments/.test(problem))
      return true;
    if (problem.includes('it has no segments')) {
      machine.kill();
      machine.disk.replace();
    } else if (problem.includes('more was acknowledged')) {
      // A leader does not resend what was acknowledged in its term.
      timeline.after(1, () => machines.find(({ running }) => running?.replica.isLeader)?.kill());
    } else return problem === LOST_LOG;
    return true;
  }

  #after(ms: number, fn: () => void): void {
    this.#cluster.timeline.after(ms, () => {
      if (this.#cluster.isInjectingFaults) fn();
    });
  }
}
