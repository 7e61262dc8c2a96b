/** Three members and the faults that can strike them. Each fault counts its effect. */

import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { unaryMethods } from '../../src/client/rpc.ts';
import { FaultProxy } from '../../src/platform/fault-proxy.ts';
import { type Host, Network } from '../../test/cluster/support/network.ts';
import { SlowDisk } from '../../test/support/slow-disk.ts';
import type { Cluster, Member, Place } from '../cluster.ts';
import { run, until } from '../processes.ts';
import type { Side } from '../sides.ts';
import { CpuLimit } from './cpu-limit.ts';
import type { Span } from './figures.ts';

export const [LEADER, BYSTANDER, FOLLOWER] = [0, 1, 2] as const;
export const ALL: readonly number[] = [LEADER, BYSTANDER, FOLLOWER];

/** Slow disks, a network namespace for each member, or proxies at the peer URLs. */
export type Equipment = 'disks' | 'hosts' | 'proxies';
export type Link = readonly [from: number, to: number];

const LOOPBACK: Host = { address: '127.0.0.1', within: (command) => command };
/** Other clusters are being measured while this one starts. */
const START_POLL_MS = 50;

export class Testbed {
  /** The members that are gone for good. */
  readonly lost = new Set<number>();
  /** By member, when it was paused, or from a kill until its next log line. */
  readonly downtimes: readonly Span[][] = ALL.map(() => []);
  readonly #cluster: Cluster;
  readonly #side: Side;
  readonly #disks: SlowDisk[] = [];
  readonly #hosts: Host[] = [];
  readonly #proxies: FaultProxy[] = [];
  readonly #limits: CpuLimit[] = [];
  readonly #effects = new Map<string, () => number | Promise<number>>();
  readonly #cures: (() => unknown)[] = [];
  #tables = 0;

  constructor(cluster: Cluster, side: Side) {
    this.#cluster = cluster;
    this.#side = side;
  }

  /** `sides` replaces the server of the first members. */
  async start(equipment: Equipment | undefined, sides: readonly Side[]): Promise<void> {
    const network = equipment === 'hosts' ? await Network.create() : undefined;
    for (const i of ALL) {
      const host = (await network?.host()) ?? LOOPBACK;
      let place: Place = { ...host, pollMs: START_POLL_MS };
      if (equipment === 'disks') {
        const disk = await SlowDisk.create(this.#cluster.directory);
        this.#disks.push(disk);
        place = { ...place, within: (command) => disk.within(command) };
      } else if (equipment === 'proxies') {
        const proxy = new FaultProxy();
        this.#proxies.push(proxy);
        place = { ...place, advertise: (url) => proxy.forward(url) };
      }
      this.#hosts[i] = host;
      this.#cluster.places[i] = place;
    }
    await this.#cluster.start(ALL.length, [], sides);
  }

  /** Makes `LEADER` the leader. */
  async appointLeader(): Promise<void> {
    const [leader, first] = [await this.#cluster.leader(), this.member(LEADER)];
    if (leader === first) return;
    const { header } = await first.connection.call(unaryMethods.status, {});
    const targetId = must(header, 'a response has a header').memberId;
    await leader.connection.call(unaryMethods.moveLeader, { targetId });
    await until('the first member leads', () => first.isLeader());
  }

  member(i: number): Member {
    return must(this.#cluster.members[i], 'the member exists');
  }

  get survivors(): number[] {
    return ALL.filter((i) => !this.lost.has(i));
  }

  delaySyncs(members: readonly number[], ms: number): void {
    for (const i of members) {
      const disk = must(this.#disks[i], 'the row asks for disks');
      disk.delaySyncs(ms);
      this.#effects.set(`delayed syncs of m${i}`, () => disk.delayedSyncs);
      this.#cures.push(() => disk.delaySyncs(0));
    }
  }

  limitCpu(members: readonly number[], quotaMs: number, periodMs: number): void {
    for (const i of members) {
      const limit = new CpuLimit();
      this.#limits.push(limit);
      limit.apply(this.member(i).program.pid, quotaMs, periodMs);
      this.#cures.push(() => limit.lift());
    }
    // In all, because a member that is killed soon may have stayed within its quota.
    this.#effects.set('throttled periods', () =>
      this.#limits.reduce((sum, limit) => sum + limit.throttledPeriods, 0),
    );
  }

  /** A member's Raft messages leave on the streams that its peers open, so through its proxy. */
  delayMessages(members: readonly number[], ms: number): void {
    for (const i of members) {
      const fault = must(this.#proxies[i], 'the row asks for proxies').delay(ms);
      this.#effects.set(`delayed messages of m${i}`, () => fault.hits);
      this.#cures.push(() => fault.clear());
    }
  }

  dropPackets(links: readonly Link[], percent = 100): Promise<void> {
    return this.#filter(links, percent === 100 ? '' : `numgen random mod 100 < ${percent}`);
  }

  /** Unlike dropped packets, this leaves no connection in TCP's backoff when it ends. */
  refuseConnections(links: readonly Link[]): Promise<void> {
    return this.#filter(links, 'tcp flags & rst == 0', 'reject with tcp reset');
  }

  async #filter(links: readonly Link[], match: string, action?: string): Promise<void> {
    const drops = ALL.flatMap((to) => {
      const sources = links.flatMap(([a, b]) => (b === to ? this.#host(a).address : []));
      return sources.length === 0 ? [] : this.#drop(to, `ip saddr { ${sources} } ${match}`, action);
    });
    const counters = await Promise.all(drops);
    this.#effects.set('dropped packets', async () => {
      const counts = await Promise.all(counters.map((count) => count()));
      return counts.reduce((sum, count) => sum + count);
    });
  }

  /** Resets all connections between these members and the others. */
  async resetConnections(members: readonly number[], others = ALL): Promise<void> {
    const resets = members.map((i) => {
      const peers = others.filter((n) => n !== i).map((n) => `dst ${this.#host(n).address}`);
      return this.#destroySockets(i, peers.join(' or '));
    });
    const count = (await Promise.all(resets)).reduce((sum, one) => sum + one);
    const earlier = (await this.#effects.get('reset connections')?.()) ?? 0;
    this.#effects.set('reset connections', () => earlier + count);
  }

  /** Resets the member's end of the connections that its peers opened, and hides that from them. */
  async resetOneEnd(i: number): Promise<void> {
    const { port } = new URL(this.member(i).peerUrl);
    this.#effects.set('hidden resets', await this.#drop(i, `tcp sport ${port} tcp flags rst`));
    const count = await this.#destroySockets(i, `sport = :${port}`);
    this.#effects.set('reset connections', () => count);
  }

  async pause(members: readonly number[], ms: number): Promise<void> {
    const fromMs = performance.now();
    for (const i of members) this.member(i).program.kill('SIGSTOP');
    await sleep(ms);
    for (const i of members) {
      const count = Number(this.#isStopped(i));
      this.#effects.set(`pause of m${i}`, () => count);
      this.member(i).program.kill('SIGCONT');
      this.downtimes[i]?.push({ fromMs, toMs: performance.now() });
    }
  }

  /** Kills the members, and starts them again after `ms`. */
  async restart(members: readonly number[], ms: number): Promise<void> {
    const restarts = members.map(async (i) => {
      const [member, fromMs] = [this.member(i), performance.now()];
      const { signal } = await member.program.stop('SIGKILL');
      this.#effects.set(`kill of m${i}`, () => Number(signal === 'SIGKILL'));
      await sleep(ms);
      const logged = async (): Promise<void> => {
        await member.program.saw('"msg"');
        this.downtimes[i]?.push({ fromMs, toMs: performance.now() });
      };
      await Promise.all([member.start(this.#side), logged()]);
    });
    await Promise.all(restarts);
  }

  /** The member does not come back. After SIGSTOP its connections stay open. */
  lose(i: number, signal: NodeJS.Signals = 'SIGKILL'): void {
    const { program } = this.member(i);
    const wasRunning = program.isRunning;
    this.lost.add(i);
    program.kill(signal);
    const isGone = (): boolean => !program.isRunning || this.#isStopped(i);
    this.#effects.set(`loss of m${i}`, async () => {
      await until(`m${i} is gone`, isGone);
      return Number(wasRunning);
    });
  }

  /** Kills whichever member leads by now, or the first one if the fault has left no leader. */
  async killLeader(): Promise<void> {
    const leads = await Promise.all(ALL.map((i) => this.member(i).isLeader()));
    this.lose(Math.max(LEADER, leads.indexOf(true)));
  }

  /** Ends the faults that last. */
  async heal(): Promise<void> {
    await Promise.all(this.#cures.splice(0).map((cure) => cure()));
  }

  /** What the faults have done, such as the number of delayed syncs, by name. */
  async effects(): Promise<Record<string, number>> {
    const counts: Record<string, number> = {};
    for (const [name, count] of this.#effects) counts[name] = await count();
    return counts;
  }

  async remove(): Promise<void> {
    await this.heal();
    await this.#cluster.remove();
    for (const limit of this.#limits) limit.remove();
  }

  #host(i: number): Host {
    return must(this.#hosts[i], 'the member has a host');
  }

  #isStopped(i: number): boolean {
    return /\) T /.test(readFileSync(`/proc/${this.member(i).program.pid}/stat`, 'latin1'));
  }

  /** Drops the matching packets that arrive at a member's host. Resolves with their counter. */
  async #drop(i: number, match: string, action = 'drop'): Promise<() => Promise<number>> {
    const table = `ip fault${this.#tables++}`;
    const nft = (...commands: string[]) => run(this.#host(i).within(['nft', commands.join('; ')]));
    await nft(
      `add table ${table}`,
      `add counter ${table} dropped`,
      `add chain ${table} inbound { type filter hook input priority 0; }`,
      `add rule ${table} inbound ${match} counter name dropped ${action}`,
    );
    this.#cures.push(() => nft(`flush chain ${table} inbound`));
    return async () => {
      const { output } = await nft(`list counter ${table} dropped`);
      return Number(/packets (\d+)/.exec(output)?.[1]);
    };
  }

  /** Resolves with their number. */
  async #destroySockets(i: number, filter: string): Promise<number> {
    const command = ['ss', '--kill', '--tcp', '--numeric', '--no-header', 'state', 'established'];
    const { output } = await run(this.#host(i).within([...command, `( ${filter} )`]));
    return output.split('\n').filter((line) => line !== '').length;
  }
}
