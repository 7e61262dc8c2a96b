/**
 * Runs one member, or two whose third peer is the fuzzer, and observes each process from outside:
 * its memory, file descriptors, CPU time, event loop turns and log.
 */

import { closeSync, existsSync, openSync, readdirSync, readFileSync, readSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { getPriority, tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { Authority } from '../support/certificates.ts';
import { freePort } from '../support/ports.ts';
import { Program } from '../support/program.ts';
import { longestTurn, type Turns } from '../support/turns.ts';
import { pause } from './wire.ts';

const LOG_PIECE_BYTES = 1 << 20;
const LOG_OVERLAP_BYTES = 4096;
const STACKS_MAX = 5;
const HELD_TRIES_MAX = 600;
/** What only a bug prints. */
const STACK =
  /\n\s+at .+\(?.+:\d+:\d+\)?|AssertionError|"level":"(?:panic|fatal|dpanic)"|unexpected error/;

export interface Usage {
  readonly residentMiB: number;
  readonly descriptors: number;
  /** Milliseconds for which the main thread has waited for a processor. */
  readonly waitedMs: number;
}

export class Member {
  readonly clientPort: number;
  readonly peerPort: number;
  readonly #child: Program;
  readonly #turns: string;
  readonly #logPath: string;
  #end: string | null = null;

  /** `dir` gets the log and the turns. */
  constructor(
    command: readonly string[],
    ports: { readonly client: number; readonly peer: number },
    dir: string,
  ) {
    this.clientPort = ports.client;
    this.peerPort = ports.peer;
    this.#turns = dir;
    this.#logPath = join(dir, `${ports.client}.log`);
    // A fuzzer that gives way to others must not slow down the member that it judges.
    const own = getPriority();
    const words = own > 0 ? ['nice', '-n', `${-own}`, ...command] : command;
    const log = openSync(this.#logPath, 'a');
    this.#child = new Program(words, { env: { TURNS: dir }, writeTo: log });
    closeSync(log);
    void this.#child.ended.then(({ code, signal }) => {
      this.#end = `${code ?? signal}`;
    });
  }

  /** The end of what it has said. */
  get log(): string {
    return readFileSync(this.#logPath, 'latin1').slice(-3000);
  }

  /** How it ended, which it never should; `null` while it runs. */
  get end(): string | null {
    return this.#end;
  }

  /** What it has printed that only a bug prints, the first of it. */
  stacks(): readonly string[] {
    const found: string[] = [];
    const file = openSync(this.#logPath, 'r');
    const piece = Buffer.alloc(LOG_PIECE_BYTES);
    for (let at = 0; found.length < STACKS_MAX; at += LOG_PIECE_BYTES - LOG_OVERLAP_BYTES) {
      const length = readSync(file, piece, 0, piece.length, at);
      const text = piece.toString('latin1', 0, length);
      const where = text.search(STACK);
      if (where >= 0) found.push(text.slice(Math.max(0, where - 500), where + 3000));
      if (length < piece.length) break;
    }
    closeSync(file);
    return found;
  }

  /** The longest event loop turn in an interval, or `null` until its records cover the interval. */
  turns(from: number, to: number): Turns | null {
    return longestTurn(this.#turns, this.#child.pid, from, to);
  }

  /** MiB that it holds once its garbage is collected; `null` when it does not say. */
  async heldMiB(): Promise<number | null> {
    const { pid } = this.#child;
    if (this.#end !== null) return null;
    const file = join(this.#turns, `${pid}.memory`);
    await rm(file, { force: true });
    this.#child.kill('SIGUSR2');
    for (let tries = 0; tries < HELD_TRIES_MAX && this.#end === null; tries++) {
      await pause(100);
      if (existsSync(file)) return Number(readFileSync(file, 'latin1'));
    }
    return null;
  }

  usage(): Usage | null {
    const { pid } = this.#child;
    if (this.#end !== null) return null;
    try {
      const status = readFileSync(`/proc/${pid}/status`, 'utf8');
      const schedule = readFileSync(`/proc/${pid}/task/${pid}/schedstat`, 'utf8');
      return {
        residentMiB: Math.round(Number(/VmRSS:\s+(\d+)/.exec(status)?.[1] ?? 0) / 1024),
        descriptors: readdirSync(`/proc/${pid}/fd`).length,
        waitedMs: Number(schedule.split(' ')[1] ?? 0) / 1e6,
      };
    } catch {
      return null;
    }
  }

  async close(): Promise<void> {
    await this.#child.stop('SIGKILL');
  }
}

export interface Site {
  /** The first is under attack. */
  readonly members: readonly Member[];
  /** The peer port of the member that the fuzzer plays. */
  readonly ownPort: number;
  close(): Promise<void>;
}

export interface SiteOptions {
  readonly root: string;
  readonly isTls: boolean;
  /** Two members with a place for a third, which the attacker takes. */
  readonly hasPeers: boolean;
  /** Where traces go, when all that can watch requests is on; `null`: as little as can be. */
  readonly collector: string | null;
  /** Flags of the members beside those that are needed. */
  readonly flags: readonly string[];
}

export async function startSite(options: SiteOptions): Promise<Site> {
  const { root, isTls, hasPeers, collector, flags } = options;
  const dir = await mkdtemp(join(tmpdir(), 'etcd-fuzz-'));
  const scheme = isTls ? 'https' : 'http';
  const ports = await Promise.all(Array.from({ length: 5 }, freePort));
  const names = hasPeers ? ['a', 'b'] : ['a'];
  const place = names.map((name, i) => ({
    name,
    client: ports[2 * i] ?? 0,
    peer: ports[2 * i + 1] ?? 0,
  }));
  const ownPort = ports[4] ?? 0;
  const initial = place.map(({ name, peer }) => `${name}=${scheme}://127.0.0.1:${peer}`);
  if (hasPeers) initial.push(`c=http://127.0.0.1:${ownPort}`);
  const tls = isTls ? tlsFlags(dir) : [];
  const members = place.map(({ name, client, peer }) => {
    const urls = {
      client: `${scheme}://127.0.0.1:${client}`,
      peer: `${scheme}://127.0.0.1:${peer}`,
    };
    const settings = [
      `--name=${name}`,
      `--data-dir=${join(dir, name)}`,
      `--listen-client-urls=${urls.client}`,
      `--advertise-client-urls=${urls.client}`,
      `--listen-peer-urls=${urls.peer}`,
      `--initial-advertise-peer-urls=${urls.peer}`,
      `--initial-cluster=${initial.join(',')}`,
    ];
    const hooks = ['test/support/turns.mjs', 'test/fuzz/memory.mjs'];
    const imports = hooks.flatMap((hook) => ['--import', pathToFileURL(join(root, hook)).href]);
    const node = [process.execPath, '--no-warnings', '--expose-gc', ...imports];
    const watched =
      collector === null ? ['--log-level=warn'] : watchFlags(join(dir, `${name}.audit`), collector);
    const program = [...node, join(root, 'dist/etcd.js')];
    const command = [...program, ...settings, ...tls, ...watched, ...flags];
    return new Member(command, { client, peer }, dir);
  });
  return {
    members,
    ownPort,
    async close() {
      for (const member of members) await member.close();
      await rm(dir, { recursive: true, force: true });
    },
  };
}

/** Every request is logged, reported as slow, traced and written into the audit log. */
function watchFlags(auditPath: string, collector: string): string[] {
  return [
    '--log-level=debug',
    '--warning-unary-request-duration=1us',
    `--ext-audit-log-path=${auditPath}`,
    '--enable-distributed-tracing',
    `--distributed-tracing-address=${collector}`,
    '--distributed-tracing-sampling-rate=1000000',
  ];
}

function tlsFlags(dir: string): string[] {
  const authority = new Authority('fuzz', { folder: dir });
  const { certFile, keyFile } = authority.issue();
  return [
    `--cert-file=${certFile}`,
    `--key-file=${keyFile}`,
    `--peer-cert-file=${certFile}`,
    `--peer-key-file=${keyFile}`,
  ];
}
