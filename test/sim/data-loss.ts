/**
 * Faults that destroy data on one member at a time: a damaged backend, single damaged rows, or a
 * lost WAL. It also says which complaints of a member they explain; any other fails the run.
 */

import { limits } from '../../src/base/limits.ts';
import type { Random } from '../../src/base/ports.ts';
import { effective } from '../../src/config/start.ts';
import { oneOf } from '../../src/kit/simulation/cluster.ts';
import type { RowDamage } from '../../src/kit/simulation/damageable-engine.ts';
import type { Machine, Running } from '../../src/kit/simulation/machine.ts';
import { LOST_LOG } from '../../src/raft/validation.ts';
import type { Cluster } from './cluster.ts';

const RETRY_MS = 200;
const LAG_SECONDS_MAX = 5;
const CANNOT_JOIN = /^(cannot fetch cluster info|error validating peerURLs|incompatible with)/;
export const REPAIRING = /^(found damage in the backend|backend is damaged)/;

/** From the injection until the member runs on an intact backend again. */
interface Damage {
  readonly machine: Machine;
  readonly replacements: number;
  readonly before: Running;
}

export class DataLoss {
  readonly kind: 'none' | 'rows' | 'backend' | 'WAL';
  readonly #cluster: Cluster;
  readonly #random: Random;
  #damage: Damage | null = null;
  /** Always the same one: it abstains after each restart, until it has voted again. */
  #withoutWal: Machine | null = null;

  constructor(cluster: Cluster, random: Random) {
    this.#cluster = cluster;
    this.#random = random;
    const { isStorm, initialMembers } = cluster.plan;
    const kind = oneOf(random, ['rows', 'backend', 'backend', 'WAL'] as const);
    const isSpared = kind === 'rows' && random.below(4) === 0;
    this.kind = isSpared || isStorm || initialMembers < 3 ? 'none' : kind;
    // A member needs its peers only if its WAL has been purged.
    if (this.kind === 'rows' || (this.kind === 'backend' && random.below(2) === 0)) {
      Object.assign(limits, { walSegmentBytes: 6 * 1024 });
    }
    cluster.explains = (machine, problem) => this.#explains(machine, problem);
  }

  start(ms = 500 + this.#random.below(2000)): void {
    if (this.kind === 'none') return;
    this.#after(ms, () => {
      const voters = this.#healthyVoters();
      if (voters.length < 3) return this.start(RETRY_MS);
      const victim = this.#withoutWal ?? oneOf(this.#random, voters);
      const strike = (): void => {
        if (this.#healthyVoters().includes(victim)) this.#strike(victim);
        this.start();
      };
      const isAtOnce =
        this.kind === 'rows'
          ? this.#random.below(4) > 0
          : this.#random.below(this.kind === 'backend' ? 4 : 2) === 0;
      if (isAtOnce) strike();
      else this.#leaveAmongLaggards(victim, voters, strike);
    });
  }

  /** None while a voter is down, unpublished or still damaged. */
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
    const { config, trace } = this.#cluster;
    const { disk, running: before, bootstrapFlags } = machine;
    if (before === null || bootstrapFlags === null) return;
    const { walDir, snapDir } = effective(config);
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
      WAL: {
        'lost WAL': whileDown(() => disk.lose(walDir)),
        'lost disk': whileDown(() => disk.replace()),
      },
      backend: {
        'corrupt backend': () => disk.backends.corrupt(),
        'missing backend': whileDown(() => disk.lose(`${snapDir}/db`)),
        'outdated backend': whileDown(() => disk.backends.rollBack()),
      },
      rows: { 'damaged values': damageRows('value'), 'damaged records': damageRows('record') },
    }[this.kind];
    if (this.kind === 'WAL') {
      this.#withoutWal = machine;
      machine.bootstrapFlags = { ...bootstrapFlags, initialClusterState: 'existing' };
    } else this.#damage = { machine, before, replacements: disk.backends.replacements };
    const [name, inject] = oneOf(this.#random, Object.entries(faults));
    machine.note(`fault: ${name}`);
    trace.count(`fault: ${name}`);
    inject();
  }

  #explains(machine: Machine, problem: string): boolean {
    if (CANNOT_JOIN.test(problem))
      return machine.bootstrapFlags?.initialClusterState === 'existing';
    if (machine === this.#withoutWal) return this.#remedyLostWal(machine, problem);
    const damage = this.#damage;
    if (machine !== damage?.machine) return false;
    // A power loss may have taken the digest, or no second member could confirm a snapshot.
    if (/it is unverified|times within an hour/.test(problem)) return true;
    // A rebuilt backend has to open.
    return REPAIRING.test(problem) && machine.disk.backends.replacements === damage.replacements;
  }

  #remedyLostWal(machine: Machine, problem: string): boolean {
    const { timeline, machines } = this.#cluster;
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
