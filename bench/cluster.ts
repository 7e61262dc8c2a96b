/** The members of one round: processes on loopback, with the same flags on every side. */

import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../src/base/assert.ts';
import { keyOf } from '../src/client/kv/pairs.ts';
import { unaryMethods } from '../src/client/rpc.ts';
import { Authority } from '../test/support/certificates.ts';
import { Connection } from '../test/support/grpc.ts';
import type { Address } from '../test/support/member-flags.ts';
import { freePort } from '../test/support/ports.ts';
import type { Program } from '../test/support/program.ts';
import { Server, serversOf } from '../test/support/server.ts';
import type { Barrier } from './barrier.ts';
import { anonymousMib, cpuMs, elapsedMs, killedAtExit, peakMib, until } from './processes.ts';
import { PROFILE_HOOK, profiled } from './profile.ts';
import type { Side } from './sides.ts';

const READY_MS_MAX = 120_000;
const STOP_MS_MAX = 30_000;

/** Every start writes this key, and the range loads read it. */
export const SEED = { key: keyOf('seed-key'), value: Buffer.alloc(256, 's') };

/** Where a member runs. */
export interface Place {
  readonly address: string;
  /** The time between two attempts to reach a member that is starting. */
  readonly pollMs: number;
  /** A command that runs `command` there, in the same process. */
  within(command: readonly string[]): readonly string[];
  /** The URL at which the other members reach `peerUrl`, if that is another. */
  advertise?(peerUrl: string): Promise<string>;
}

export const LOOPBACK: Place = { address: '127.0.0.1', pollMs: 2, within: (command) => command };

export class Member {
  readonly url: string;
  /** Where it listens for its peers. */
  readonly peerUrl: string;
  readonly #place: Place;
  #earlierLog = '';
  /** The CA of its certificate, if it uses TLS. */
  readonly ca: string | undefined;
  readonly #server: Server;
  readonly #profile: string | undefined;
  #running: { program: Program; connection: Connection } | undefined;

  constructor(server: Server, place: Place, profile?: string, ca?: string) {
    this.url = server.url;
    this.peerUrl = server.peerUrl;
    this.#place = place;
    this.ca = ca;
    this.#server = server;
    this.#profile = profile;
  }

  get program(): Program {
    return this.#started.program;
  }

  get connection(): Connection {
    return this.#started.connection;
  }

  /** Of all its starts. */
  get log(): string {
    return this.#earlierLog + (this.#running?.program.log ?? '');
  }

  get #started(): { program: Program; connection: Connection } {
    if (this.#running === undefined) throw new Error('the member has not been started');
    return this.#running;
  }

  /** Resolves at the first acknowledged write. */
  async start({ server: [file = '', ...args], build }: Side): Promise<void> {
    const hook = this.#profile !== undefined && build !== null ? ['--import', PROFILE_HOOK] : [];
    const command = [file, ...hook, ...args];
    this.#earlierLog = this.log;
    const program = killedAtExit(this.#server.spawn([], this.#place.within(command)));
    for (const end = performance.now() + READY_MS_MAX; ; await sleep(this.#place.pollMs)) {
      this.#running?.connection.close();
      this.#running = { program, connection: new Connection(this.url, { ca: this.ca }) };
      try {
        await this.connection.call(unaryMethods.put, SEED);
        return;
      } catch (error) {
        if (program.isRunning && performance.now() < end) continue;
        throw new Error(`the member did not start: ${error}\n${program.log.slice(-1500)}`);
      }
    }
  }

  async stop(signal: NodeJS.Signals): Promise<void> {
    this.#running?.connection.close();
    await this.#running?.program.shutDown(signal, STOP_MS_MAX);
  }

  /** The revision and the number of keys, by a linearizable read. */
  async state(): Promise<{ revision: number; keys: number }> {
    const all = { key: keyOf('\0'), rangeEnd: keyOf('\0'), countOnly: true };
    const { header, count } = await this.connection.call(unaryMethods.range, all);
    return { revision: header?.revision ?? 0, keys: count };
  }

  async isLeader(): Promise<boolean> {
    const { header, leader } = await this.connection.call(unaryMethods.status, {});
    return header?.memberId === leader;
  }
}

/** Waits for a leader, because members that start on a busy machine may hold another election. */
export async function leaderAmong<T>(
  members: readonly T[],
  isLeader: (member: T) => Promise<boolean>,
): Promise<T> {
  let leader: T | undefined;
  await until('the cluster has a leader', async () => {
    for (const member of members) {
      if (!(await isLeader(member))) continue;
      leader = member;
      return true;
    }
    return false;
  });
  return must(leader, 'a member leads');
}

export class Cluster {
  readonly directory: string;
  readonly members: Member[] = [];
  /** Before `start`: the places of the members, if they are not on loopback. */
  readonly places: Place[] = [];
  /** Shared with the clusters of the other sides, if they are measured at the same time. */
  barrier: Barrier | undefined;
  readonly #side: Side;
  #tls: { readonly ca: string; readonly flags: readonly string[] } | undefined;
  readonly #profile: string | undefined;

  /** `profile` is the prefix of the files that get CPU profiles. */
  constructor(side: Side, parent: string, profile?: string) {
    this.directory = mkdtempSync(join(parent, 'round-'));
    this.#side = side;
    this.#profile = profile;
  }

  /** Before `start`: TLS for clients, and mutual TLS between the members. */
  useTls(): void {
    const ca = new Authority('benchmark CA', { folder: this.directory });
    const { certFile, keyFile } = ca.issue();
    const flags = [
      ...[`--cert-file=${certFile}`, `--key-file=${keyFile}`],
      ...[`--peer-cert-file=${certFile}`, `--peer-key-file=${keyFile}`],
      ...[`--peer-trusted-ca-file=${ca.certFile}`, '--peer-client-cert-auth'],
    ];
    this.#tls = { ca: ca.cert, flags };
  }

  /**
   * Resolves with the leader once every member has acknowledged a write. `sides` replaces the
   * server of the first members.
   */
  async start(
    size: number,
    flags: readonly string[] = [],
    sides: readonly Side[] = [],
  ): Promise<Member> {
    const scheme = this.#tls === undefined ? 'http' : 'https';
    const places = Array.from({ length: size }, (_, i) => this.places[i] ?? LOOPBACK);
    const peers = await Promise.all(
      places.map(async (place, i) => {
        const free = async (): Promise<string> =>
          `${scheme}://${place.address}:${await freePort()}`;
        const [url, peerUrl] = [await free(), await free()];
        const advertisedPeerUrl = (await place.advertise?.(peerUrl)) ?? peerUrl;
        const name = `m${i}`;
        return { name, url, peerUrl, advertisedPeerUrl, dataDir: join(this.directory, name) };
      }),
    );
    const servers = serversOf(peers, {
      flags: [`--quota-backend-bytes=${2 ** 33}`, ...(this.#tls?.flags ?? []), ...flags],
      env: { BENCH_PROFILE: this.#profile },
    });
    for (const [i, server] of servers.entries()) {
      this.members.push(new Member(server, places[i] ?? LOOPBACK, this.#profile, this.#tls?.ca));
    }
    await Promise.all(this.members.map((member, i) => member.start(sides[i] ?? this.#side)));
    return this.leader();
  }

  /** Returns a further member, which is not started yet. `flags` must say how it joins. */
  add(address: Address, place: Place, flags: readonly string[]): Member {
    const dataDir = join(this.directory, address.name);
    const server = new Server({ ...address, dataDir, initialCluster: '', flags, env: {} });
    const member = new Member(server, place);
    this.members.push(member);
    return member;
  }

  leader(): Promise<Member> {
    return leaderAmong(this.members, (member) => member.isLeader());
  }

  /** The CPU time of all members since their start. */
  cpuMs(): number {
    return this.members.reduce((sum, one) => sum + cpuMs(one.program.pid), 0);
  }

  /** The time that `work` takes, and the CPU time of all members meanwhile. */
  async timed(name: string, work: () => Promise<unknown>): Promise<{ ms: number; cpuMs: number }> {
    const timed = async (): Promise<{ ms: number; cpuMs: number }> => {
      await this.barrier?.arrive();
      const before = this.cpuMs();
      return { ms: await elapsedMs(work), cpuMs: this.cpuMs() - before };
    };
    return this.#profile === undefined ? timed() : profiled(this, this.#profile, name, timed);
  }

  /**
   * The peak RSS of the largest member since its start, that less a bare Node process, and the most
   * private memory that a member has now.
   */
  memory(): { rss: number; netRss: number; anon: number } {
    const statuses = this.members.map(({ program }) =>
      readFileSync(`/proc/${program.pid}/status`, 'latin1'),
    );
    const rss = Math.max(...statuses.map(peakMib));
    return { rss, netRss: rss - this.#side.bareMib, anon: Math.max(...statuses.map(anonymousMib)) };
  }

  async remove(): Promise<void> {
    await Promise.all(this.members.map((member) => member.stop('SIGKILL')));
    rmSync(this.directory, { recursive: true });
  }
}
