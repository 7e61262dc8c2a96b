// A `ProcessCluster` of one or more implementations, on a network whose links can be cut, with
// membership changes and consistency checks. Its directory is removed at the end. After a failure
// it is kept with all logs, and the error gives its path.

import { execFile } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { ProcessCluster } from '../../support/process-cluster.ts';
import { until } from '../../support/until.ts';
import { headerOf } from './api.ts';
import { Member, type MemberOptions } from './member.ts';
import { type Host, Network } from './network.ts';
import type { Program } from './programs.ts';

const run = promisify(execFile);
/** The Raft entries that are kept after a snapshot. etcd 3.4 has no flag for this. */
export const ENTRIES_KEPT = 5_000;
const TOKEN = '--initial-cluster-token=cluster-test';
const AGREE_MS_MAX = 60_000;
const CTL_MS_MAX = 30_000;
/** The default is 5 s. A flag, because `put` sets its deadline before it reads the environment. */
const CTL_TIMEOUT = '--command-timeout=20s';
// Members must have been connected for 5 s, and a learner must have caught up.
const TOO_EARLY = /unhealthy cluster|in sync with leader|not enough started members/;

export interface ClusterOptions {
  readonly ctl: string;
  readonly flags?: readonly string[];
}

/** Runs `story` with an empty cluster, and cleans up afterwards. */
export async function withCluster<T>(
  options: ClusterOptions,
  story: (cluster: Cluster) => Promise<T>,
): Promise<T> {
  const dir = await mkdtemp(join(tmpdir(), 'etcd-cluster-'));
  const network = await Network.create();
  const cluster = new Cluster(options, network, dir);
  let failure: unknown = null;
  try {
    return await story(cluster);
  } catch (error) {
    failure = error;
    if (error instanceof Error) error.message += `\nlogs: ${dir}`;
    throw error;
  } finally {
    try {
      await cluster.close();
    } finally {
      await network.close();
    }
    if (failure === null) await rm(dir, { recursive: true, force: true });
  }
}

export class Cluster extends ProcessCluster<Member> {
  readonly network: Network;
  /** `name:password` for etcdctl, where authentication is on. */
  user = '';
  readonly #options: ClusterOptions;
  readonly #dir: string;
  /** Each member's --initial-cluster and --initial-cluster-state. */
  readonly #initialFlags = new Map<Member, readonly [string, 'new' | 'existing']>();
  readonly #learners = new Set<Member>();
  #count = 0;

  constructor(options: ClusterOptions, network: Network, dir: string) {
    super();
    this.#options = options;
    this.network = network;
    this.#dir = dir;
  }

  /** Bootstraps the cluster with one member for each program. */
  async bootstrap(programs: readonly Program[]): Promise<void> {
    for (const program of programs) this.members.push(await this.newMember(program));
    const initial = this.members.map(({ entry }) => entry).join(',');
    for (const member of this.members) this.#initialFlags.set(member, [initial, 'new']);
    await this.launchAll();
  }

  /** A member with a host, not yet launched and not yet known to the others. */
  async newMember(program: Program, host?: Host, name?: string): Promise<Member> {
    this.#count += 1;
    const options: MemberOptions = {
      name: name ?? `m${this.#count}`,
      program,
      host: host ?? (await this.network.host()),
      dir: this.#dir,
      flags: [TOKEN, ...(this.#options.flags ?? [])],
    };
    return this.own(new Member(options));
  }

  /** Adds a member to the cluster with etcdctl and starts it. */
  async join(program: Program, learner: boolean): Promise<Member> {
    const joiner = await this.newMember(program);
    const kind = learner ? ['--learner'] : [];
    await this.#changeMembership([
      'member',
      'add',
      joiner.name,
      `--peer-urls=${joiner.peerUrl}`,
      ...kind,
    ]);
    this.members.push(joiner);
    const initial = this.members.map(({ entry }) => entry).join(',');
    this.#initialFlags.set(joiner, [initial, 'existing']);
    if (learner) this.#learners.add(joiner);
    this.launch(joiner);
    await joiner.ready();
    return joiner;
  }

  isVoter(member: Member): boolean {
    return !this.#learners.has(member);
  }

  /** Removes a member with etcdctl; its process exits by itself. `known` is its ID. */
  async remove(member: Member, known?: string): Promise<void> {
    const id = known ?? (await this.idOf(member));
    this.members.splice(this.members.indexOf(member), 1);
    await this.#changeMembership(['member', 'remove', id]);
  }

  async promote(member: Member): Promise<void> {
    const id = await this.idOf(member);
    await this.#changeMembership(['member', 'promote', id]);
    this.#learners.delete(member);
  }

  /** Records the result of `etcdctl member replace`. */
  noteReplaced(old: Member, learner: Member): void {
    this.members.splice(this.members.indexOf(old), 1);
    this.#learners.delete(learner);
  }

  async moveLeader(to: Member): Promise<void> {
    const leader = await this.leader();
    if (leader === to) return;
    await this.ctl(['move-leader', await this.idOf(to)], [leader]);
    await until(`${to.name} leads`, async () => (await this.leader()) === to);
  }

  override launch(member: Member, more: readonly string[] = []): void {
    const [initial, state] = this.#initialFlags.get(member) ?? ['', 'new'];
    member.launch(initial, state, more);
  }

  /** Empties a stopped member, and restores `backup` for it under the cluster's own IDs. */
  async restore(member: Member, backup: string, [tool = '', ...args]: readonly string[]) {
    await member.wipe();
    await run(tool, [
      ...[...args, 'snapshot', 'restore', backup, TOKEN],
      ...[`--data-dir=${member.dataDir}`, `--name=${member.name}`],
      `--initial-advertise-peer-urls=${member.peerUrl}`,
      `--initial-cluster=${this.members.map(({ entry }) => entry).join()}`,
    ]);
  }

  /** Member id in the form etcdctl takes. */
  async idOf(member: Member): Promise<string> {
    const { memberId } = headerOf(await member.api.must('Maintenance/Status', {}));
    return BigInt(memberId).toString(16);
  }

  /** The output of etcdctl against all members, or some. */
  async ctl(args: readonly string[], at: readonly Member[] = this.members): Promise<string> {
    // A learner rejects most requests.
    const voters = at.filter((member) => member.running && this.isVoter(member));
    const command = [`--endpoints=${voters.map(({ endpoint }) => endpoint)}`, CTL_TIMEOUT, ...args];
    const env: NodeJS.ProcessEnv = {
      PATH: process.env['PATH'] ?? '',
      ETCDCTL_API: '3',
    };
    if (this.user !== '') env['ETCDCTL_USER'] = this.user;
    const { stdout } = await run(this.#options.ctl, command, { env, timeout: CTL_MS_MAX });
    return stdout;
  }

  /** Waits until all members have the newest revision, and returns their common hash. */
  async agree(members: readonly Member[] = this.members): Promise<string> {
    const [first] = members;
    if (first === undefined) throw new Error('no members were given');
    const newest = await until(
      'a linearizable read',
      async () => {
        const reply = await first.api.call('KV/Range', { key: Buffer.from('a') });
        return reply.ok ? headerOf(reply.message).revision : null;
      },
      AGREE_MS_MAX,
    );
    const hashes = await Promise.all(members.map((member) => this.#hashOf(member, newest)));
    const different = hashes.filter((hash) => hash !== hashes[0]);
    if (different.length > 0) {
      const list = members.map(({ name, program }, i) => `${name} (${program.label}) ${hashes[i]}`);
      throw new Error(`hashes at revision ${newest} differ: ${list.join(', ')}`);
    }
    return hashes[0] ?? '';
  }

  /** Puts one key repeatedly, in batches of 100 so that no call times out in a queue. */
  async fill(member: Member, entries: number): Promise<void> {
    const put = { key: Buffer.from('fill'), value: Buffer.from('x') };
    const batch = Array.from({ length: 100 });
    for (let done = 0; done < entries; done += batch.length) {
      await Promise.all(batch.map(() => member.api.must('KV/Put', put)));
    }
  }

  /** How many snapshots the member has received since it started. */
  async snapshotsTaken(member: Member): Promise<number> {
    const metrics = await (await fetch(`http://${member.endpoint}/metrics`)).text();
    const counts = metrics.matchAll(/^etcd_network_snapshot_receive_success\{.*\} (\d+)$/gm);
    return [...counts].reduce((sum, [, count]) => sum + Number(count), 0);
  }

  /** Runs etcdctl, and retries while the cluster is not ready for a membership change. */
  async #changeMembership(args: readonly string[]): Promise<void> {
    const attempt = () =>
      this.ctl(args).then(
        () => true,
        (error: Error) => {
          if (TOO_EARLY.test(error.message)) return null;
          throw error;
        },
      );
    await until(`etcdctl ${args.join(' ')}`, attempt, AGREE_MS_MAX);
  }

  async #hashOf(member: Member, revision: number): Promise<string> {
    const hashAt = (at: number) => member.api.call('Maintenance/HashKV', { revision: `${at}` });
    return until(
      `${member.name} (${member.program.label}) has revision ${revision}`,
      async () => {
        // At the compact revision, only a member that hashed the compaction has that hash.
        const current = await hashAt(0);
        const isCurrent = current.ok && headerOf(current.message).revision === revision;
        const reply = isCurrent ? current : await hashAt(revision);
        if (!reply.ok) return null;
        const { hash, compact_revision } = reply.message;
        return `${String(hash)} from ${String(compact_revision ?? 0)}`;
      },
      AGREE_MS_MAX,
    );
  }
}
