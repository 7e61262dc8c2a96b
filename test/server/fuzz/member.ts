// The member processes that the fuzzer targets, and their memory, file descriptors and event loop
// delays. They log to files, because reading a debug log here would delay the latency probes.

import { closeSync, existsSync, openSync, readdirSync, readFileSync, readSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { getPriority, tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { Authority } from '../../support/certificates.ts';
import { type Address, freeAddress, initialClusterOf } from '../../support/member-flags.ts';
import { freePort } from '../../support/ports.ts';
import type { Program } from '../../support/program.ts';
import { Server, type ServerOptions } from '../../support/server.ts';
import { longestTurn, type Turns } from '../../support/turns.ts';
import { pause } from './wire.ts';

const LOG_CHUNK_BYTES = 1 << 20;
const LOG_OVERLAP_BYTES = 4096;
const STACKS_MAX = 5;
const HELD_TRIES_MAX = 600;
/** Stricter than the check in `Program`: stack traces and fatal lines also count. */
const STACK =
  /\n\s+at .+\(?.+:\d+:\d+\)?|AssertionError|"level":"(?:panic|fatal|dpanic)"|unexpected error/;

export interface Usage {
  readonly residentMiB: number;
  readonly descriptors: number;
  /** Milliseconds for which the main thread has waited for a CPU. */
  readonly waitedMs: number;
}

export class Member {
  readonly clientPort: number;
  readonly peerPort: number;
  readonly #child: Program;
  readonly #turns: string;
  readonly #logPath: string;
  #end: string | null = null;

  /** `dir` gets the log and the event loop measurements. */
  constructor(command: readonly string[], options: Address & ServerOptions, dir: string) {
    const { name, url, peerUrl } = options;
    this.clientPort = Number(new URL(url).port);
    this.peerPort = Number(new URL(peerUrl).port);
    this.#turns = dir;
    this.#logPath = join(dir, `${name}.log`);
    // The member runs at normal priority even if the fuzzer does not.
    const own = getPriority();
    const words = own > 0 ? ['nice', '-n', `${-own}`, ...command] : command;
    const log = openSync(this.#logPath, 'a');
    this.#child = new Server({ ...options, env: { TURNS: dir }, writeTo: log }).spawn([], words);
    closeSync(log);
    void this.#child.ended.then(({ code, signal }) => {
      this.#end = `${code ?? signal}`;
    });
  }

  /** The end of the log. */
  get log(): string {
    return readFileSync(this.#logPath, 'latin1').slice(-3000);
  }

  /** The exit code or signal, or null while it runs. */
  get end(): string | null {
    return this.#end;
  }

  /** The first few log excerpts that indicate a bug. */
  stacks(): readonly string[] {
    const found: string[] = [];
    const file = openSync(this.#logPath, 'r');
    const chunk = Buffer.alloc(LOG_CHUNK_BYTES);
    for (let at = 0; found.length < STACKS_MAX; at += LOG_CHUNK_BYTES - LOG_OVERLAP_BYTES) {
      const length = readSync(file, chunk, 0, chunk.length, at);
      const text = chunk.toString('latin1', 0, length);
      const where = text.search(STACK);
      if (where >= 0) found.push(text.slice(Math.max(0, where - 500), where + 3000));
      if (length < chunk.length) break;
    }
    closeSync(file);
    return found;
  }

  /** The longest event loop turn in the interval, or null until the member has reported it. */
  turns(from: number, to: number): Turns | null {
    return longestTurn(this.#turns, this.#child.pid, from, to);
  }

  /** The memory in use after a garbage collection, or null if the member does not report it. */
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
  /** The peer port of the third member, which the fuzzer plays. */
  readonly ownPort: number;
  close(): Promise<void>;
}

export interface SiteOptions {
  readonly root: string;
  readonly isTls: boolean;
  /** Starts two members of a cluster of three, instead of a single member. */
  readonly hasPeers: boolean;
  /** The trace collector's address, which also enables debug and audit logs, or null. */
  readonly collector: string | null;
  /** Additional flags for the members. */
  readonly flags: readonly string[];
}

export async function startSite(options: SiteOptions): Promise<Site> {
  const { root, isTls, hasPeers, collector, flags } = options;
  const dir = await mkdtemp(join(tmpdir(), 'etcd-fuzz-'));
  const scheme = isTls ? 'https' : 'http';
  const names = hasPeers ? ['a', 'b'] : ['a'];
  const addresses = await Promise.all(names.map((name) => freeAddress(name, scheme)));
  const ownPort = await freePort();
  const third = hasPeers ? `,c=http://127.0.0.1:${ownPort}` : '';
  const initialCluster = initialClusterOf(addresses) + third;
  const tls = isTls ? tlsFlags(dir) : [];
  const members = addresses.map((address) => {
    const { name } = address;
    const settings = { ...address, dataDir: join(dir, name), initialCluster };
    const hooks = ['test/support/turns.mjs', 'test/server/fuzz/memory.mjs'];
    const imports = hooks.flatMap((hook) => ['--import', pathToFileURL(join(root, hook)).href]);
    const node = [process.execPath, '--no-warnings', '--expose-gc', ...imports];
    const watched =
      collector === null
        ? ['--log-level=warn']
        : observabilityFlags(join(dir, `${name}.audit`), collector);
    const program = [...node, join(root, 'dist/etcd.js')];
    return new Member(program, { ...settings, flags: [...tls, ...watched, ...flags] }, dir);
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
function observabilityFlags(auditPath: string, collector: string): string[] {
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
