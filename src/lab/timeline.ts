/** What happens during a fault: the decisions in Patroni's logs, and whether writes succeed. */

import { execFile } from 'node:child_process';
import { closeSync, openSync, readSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';
import { SCOPE } from './files.ts';
import { configOf, type Lab, type Print, seconds } from './lab.ts';

const POLL_MS = 250;
const PROBE_MS = 500;
const PROBE_MS_MAX = 10_000;
const READ_BYTES_MAX = 256 * 1024;
/** Limit: lines kept while no command is printing them, and messages remembered as seen. */
const LINES_MAX = 500;
const MESSAGE_LENGTH_MAX = 120;

/** Commits a WAL record without needing a table. */
const WRITE = `select inet_server_port() from pg_logical_emit_message(true, '${SCOPE}', '')`;
const LOG_LINE = /^[\d-]+ [\d:,]+ (?:INFO|WARNING|ERROR|CRITICAL): (.+)/;
/** Single attempts and housekeeping, as opposed to decisions. */
const NOISE = new RegExp(
  '^(Lock owner|Retrying|Reconnection allowed|Selected new|Request to server|Failed to get list|' +
    'Got response|watchprefix|establishing a new|closed patroni|postmaster pid|Local timeline|' +
    'primary_timeline|primary: history|cleared rewind|Could not activate Linux watchdog|' +
    'Loop time exceeded|get_cluster|watch$|pg_controldata|KVCache|updated leader lock)',
);

/** Records from its construction until `stop`. */
export class Timeline {
  readonly #lab: Lab;
  readonly #startMs = performance.now();
  readonly #stopped = new AbortController();
  readonly #signal: AbortSignal;
  readonly #offsets: Map<string, number>;
  readonly #nodeByPort: ReadonlyMap<string | undefined, string>;
  readonly #seen = new Set<string>();
  readonly #unprinted: string[] = [];
  readonly #printers = new Set<Print>();
  /** Null while writes fail, undefined before the first one. */
  #writer: string | null | undefined;
  #failingSinceMs = 0;
  #unavailableMs = 0;
  #writes = 0;

  constructor(lab: Lab) {
    this.#lab = lab;
    this.#signal = AbortSignal.any([this.#stopped.signal, lab.end.signal]);
    this.#offsets = new Map(lab.nodes.map((node) => [node, statSync(`${node}.log`).size]));
    this.#nodeByPort = new Map(
      lab.nodes.map((node) => [configOf(node).postgresql.connect_address.split(':').at(-1), node]),
    );
    void this.#repeat(POLL_MS, () => this.#readLogs());
    void this.#repeat(PROBE_MS, () => this.#probe());
  }

  get isWritable(): boolean {
    return typeof this.#writer === 'string';
  }

  get summary(): string {
    if (this.#writer === null) {
      const ms = this.#unavailableMs + performance.now() - this.#failingSinceMs;
      return `Writes have been unavailable for ${seconds(ms)}, and still are.`;
    }
    if (this.#unavailableMs === 0) return `Writes stayed available: all ${this.#writes} succeeded.`;
    return `Writes were unavailable for ${seconds(this.#unavailableMs)}.`;
  }

  /** Records an action of the lab. Patroni repeats itself, so a message shows once per action. */
  action(text: string): void {
    this.#seen.clear();
    this.#add('lab', text);
  }

  /** Prints the lines since the last command, and new ones until `work` has finished. */
  async printDuring(print: Print, work: () => Promise<void>): Promise<void> {
    for (const line of this.#unprinted.splice(0)) print(line);
    this.#printers.add(print);
    try {
      await work();
    } finally {
      this.#printers.delete(print);
    }
  }

  /** Returns early, with false, when the timeline stops. */
  wait(ms: number): Promise<boolean> {
    return setTimeout(ms, true, { signal: this.#signal }).catch(() => false);
  }

  stop(): void {
    this.#stopped.abort();
  }

  #add(source: string, text: string): void {
    const time = seconds(performance.now() - this.#startMs);
    const line = `${time.padStart(8)}  ${source.padEnd(6)}  ${text}\n`;
    for (const print of this.#printers) print(line);
    if (this.#printers.size > 0) return;
    if (this.#unprinted.push(line) > LINES_MAX) this.#unprinted.shift();
  }

  async #repeat(ms: number, work: () => Promise<void> | void): Promise<void> {
    try {
      do await work();
      while (await this.wait(ms));
    } catch (error) {
      this.#add('lab', `the timeline is incomplete from here on: ${error}`);
    }
  }

  #readLogs(): void {
    const buffer = Buffer.allocUnsafe(READ_BYTES_MAX);
    for (const [node, offset] of this.#offsets) {
      const file = openSync(`${node}.log`, 'r');
      const read = buffer.subarray(0, readSync(file, buffer, 0, buffer.length, offset));
      closeSync(file);
      const length = read.length === buffer.length ? read.length : read.lastIndexOf('\n') + 1;
      this.#offsets.set(node, offset + length);
      for (const line of read.toString('utf8', 0, length).split('\n')) {
        const message = LOG_LINE.exec(line)?.[1]?.slice(0, MESSAGE_LENGTH_MAX);
        if (message === undefined || NOISE.test(message)) continue;
        if (this.#seen.has(node + message)) continue;
        if (this.#seen.size >= LINES_MAX) this.#seen.clear();
        this.#seen.add(node + message);
        this.#add(node, message);
      }
    }
  }

  /** Writes as an application would: to whichever node accepts it. */
  async #probe(): Promise<void> {
    const { binDir, folder } = this.#lab;
    const startMs = performance.now();
    const env = { ...process.env, PGSERVICEFILE: join(folder, 'pg_service.conf') };
    const args = ['-XAtwc', WRITE, `service=${SCOPE}`];
    const options = { env, timeout: PROBE_MS_MAX };
    const writer = await promisify(execFile)(join(binDir, 'psql'), args, options).then(
      ({ stdout }) => this.#nodeByPort.get(stdout.trim()) ?? `port ${stdout.trim()}`,
      (error: NodeJS.ErrnoException) => (error.code === 'ENOENT' ? Promise.reject(error) : null),
    );
    if (writer !== null) this.#writes++;
    if (writer === this.#writer) return;
    if (writer === null) this.#failingSinceMs = startMs;
    if (this.#writer === null) this.#unavailableMs += performance.now() - this.#failingSinceMs;
    this.#writer = writer;
    this.#add('writes', writer === null ? 'FAIL' : `succeed on ${writer}`);
  }
}
