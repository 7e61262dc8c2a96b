// One member: a server process on its own host, with a data directory that survives restarts. The
// process exits with the tests, even if they crash.

import { createWriteStream, type WriteStream } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { must } from '../../../src/base/assert.ts';
import { childEnv, until } from '../../compat/servers.ts';
import { type Ending, Program as Process } from '../../support/program.ts';
import { Api } from './api.ts';
import type { Host } from './network.ts';
import type { Program } from './programs.ts';

const CLIENT_PORT = 2379;
const PEER_PORT = 2380;
const READY_LINE = 'ready to serve client requests';
const READY_MS_MAX = 40_000;
const STOP_MS_MAX = 20_000;
const TAIL_LINES = 10;
const TAIL_COLUMNS = 300;

export interface MemberOptions {
  readonly name: string;
  readonly program: Program;
  readonly host: Host;
  /** Where data and log go. */
  readonly dir: string;
  readonly flags: readonly string[];
}

export class Member {
  readonly name: string;
  /** What the next launch runs. */
  program: Program;
  readonly host: Host;
  readonly dataDir: string;
  readonly logPath: string;
  readonly api: Api;
  readonly #flags: readonly string[];
  readonly #logFile: WriteStream;
  /** One for each launch. */
  readonly #processes: Process[] = [];

  constructor(options: MemberOptions) {
    this.name = options.name;
    this.program = options.program;
    this.host = options.host;
    this.#flags = options.flags;
    this.dataDir = join(options.dir, `${options.name}.etcd`);
    this.logPath = join(options.dir, `${options.name}.log`);
    this.#logFile = createWriteStream(this.logPath);
    this.api = new Api(this.endpoint);
  }

  get endpoint(): string {
    return `${this.host.address}:${CLIENT_PORT}`;
  }

  get peerUrl(): string {
    return peerUrlAt(this.host);
  }

  /** `name=url`, as in --initial-cluster. */
  get entry(): string {
    return `${this.name}=${this.peerUrl}`;
  }

  get pid(): number {
    return this.#processes.at(-1)?.pid ?? 0;
  }

  get running(): boolean {
    return this.#processes.at(-1)?.isRunning ?? false;
  }

  /** What the process of the last launch has said, the end of it. */
  get log(): string {
    const last = this.#processes.at(-1);
    return last === undefined ? '' : last.log + last.output;
  }

  /** Starts the process on the data directory as it is. */
  launch(initialCluster: string, state: 'new' | 'existing', more: readonly string[] = []): void {
    if (this.running) throw new Error(`${this.name} runs already`);
    const url = `http://${this.endpoint}`;
    const flags = [
      `--name=${this.name}`,
      `--data-dir=${this.dataDir}`,
      `--listen-client-urls=${url}`,
      `--advertise-client-urls=${url}`,
      `--listen-peer-urls=${this.peerUrl}`,
      `--initial-advertise-peer-urls=${this.peerUrl}`,
      `--initial-cluster=${initialCluster}`,
      `--initial-cluster-state=${state}`,
      ...this.#flags,
      ...more,
    ];
    const mortal = ['setpriv', '--pdeathsig', 'KILL', '--', ...this.program.command, ...flags];
    this.#logFile.write(`\n==== ${this.program.label} ${flags.join(' ')}\n`);
    const onText = (text: string) => void this.#logFile.write(text);
    this.#processes.push(new Process(this.host.within(mortal), { env: childEnv(), onText }));
  }

  /** Resolves once it serves clients; throws when it ends instead. */
  async ready(msMax = READY_MS_MAX): Promise<void> {
    const serves = () => {
      if (this.log.includes(READY_LINE)) return true;
      if (!this.running) throw new Error('it ended');
      return null;
    };
    await until(`${this.name} is ready`, serves, msMax).catch((error: Error) => {
      throw new Error(`${this.name} is not ready: ${error.message}\n${this.tail()}`);
    });
  }

  /** The last lines it said, without their ends. */
  tail(): string {
    const lines = this.log.trimEnd().split('\n').slice(-TAIL_LINES);
    return lines.map((line) => line.slice(0, TAIL_COLUMNS)).join('\n');
  }

  /** How the process ended, once it has by itself. */
  async ended(msMax = STOP_MS_MAX): Promise<Ending> {
    return must(this.#processes.at(-1), 'it was launched').end(msMax);
  }

  async kill(): Promise<void> {
    this.#signal('SIGKILL');
    await this.#processes.at(-1)?.ended;
  }

  /** SIGTERM, and its way of ending. */
  async stop(): Promise<Ending> {
    this.#signal('SIGTERM');
    return this.ended();
  }

  freeze(): void {
    this.#signal('SIGSTOP');
  }

  thaw(): void {
    this.#signal('SIGCONT');
  }

  async wipe(): Promise<void> {
    if (this.running) throw new Error(`${this.name} is running`);
    await rm(this.dataDir, { recursive: true, force: true });
  }

  /** Throws when it has met a bug. */
  async close(): Promise<void> {
    this.api.close();
    await this.#processes.at(-1)?.stop('SIGKILL');
    await new Promise<void>((resolve) => {
      this.#logFile.end(() => resolve());
    });
    for (const one of this.#processes) await one.close();
  }

  #signal(signal: NodeJS.Signals): void {
    const { pid } = this;
    if (!this.running || pid === 0) throw new Error(`${this.name} is not running`);
    process.kill(pid, signal);
  }
}

export function peerUrlAt(host: Host): string {
  return `http://${host.address}:${PEER_PORT}`;
}
