// Starts and stops one server under test: an etcd command line, etcd's flags, its own data
// directory on a real disk, loopback ports. Both sides of a comparison get exactly the same flags.
// Invariant: a server started here is ended here, by its process id, also when the benchmark fails.
// It refuses to know which of the servers it starts is ours.

import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, statfsSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { load } from '../test/sim/bundle.mjs';
import { request } from './grpc-load.mjs';
import { Http2Connection } from './wire/http2.mjs';
import { answerRevision, PUT, putRequest } from './wire/messages.mjs';

// Bundled, because Node 20 does not run TypeScript.
export const { freePort } = /** @type {typeof import('../test/support/ports.ts')} */ (
  await load('../support/ports.ts')
);
const { Program } = /** @type {typeof import('../test/support/program.ts')} */ (
  await load('../support/program.ts')
);
/** @typedef {import('../test/support/program.ts').Program} Process */

const TMPFS_MAGIC = 0x01021994;
const RAMFS_MAGIC = 0x858458f6;
export const HOST = '127.0.0.1';
const STOP_MS_MAX = 30_000;
const RETRY_MS = 1;
const LOG_TAIL_CHARS = 2000;
const SIGNALS = /** @type {const} */ (['SIGINT', 'SIGTERM', 'SIGHUP']);

/** @type {Set<Process>} */
const running = new Set();

/** Whoever starts the first server takes care that none outlives this process. */
function endAllAtExit() {
  // Before the handler that removes their data.
  process.prependOnceListener('exit', () => {
    for (const child of running) child.kill('SIGKILL');
  });
  for (const signal of SIGNALS) process.once(signal, () => process.exit(1));
}
let watched = false;

/**
 * Starts a process that does not outlive this one.
 * @param {readonly string[]} command
 * @param {string} logPath
 * @param {NodeJS.ProcessEnv} [env]
 */
export function launch(command, logPath, env = {}) {
  const writeTo = openSync(logPath, 'a');
  const child = new Program(command, { env: { ...process.env, ...env }, writeTo });
  closeSync(writeTo);
  if (!watched) endAllAtExit();
  watched = true;
  running.add(child);
  const forget = () => running.delete(child);
  child.ended.then(forget, forget);
  if (child.pid === 0) throw new Error(`cannot start ${command[0]}`);
  return child;
}

/** An fsync on a file system in memory costs nothing, and the comparison would say nothing. */
export function assertRealDisk(/** @type {string} */ directory) {
  const { type } = statfsSync(directory);
  if (type === TMPFS_MAGIC || type === RAMFS_MAGIC) {
    throw new Error(`${directory} is in memory: name a directory on a disk with --dir`);
  }
}

/**
 * A command line with environment variables before it and quotes around arguments is more than a
 * comparison needs: words are separated by spaces.
 * @param {string} command
 */
export function words(command) {
  return command.split(' ').filter((word) => word !== '');
}

export class Server {
  label;
  name;
  port = 0;
  pid = 0;
  /** performance.now() just before the process was started. */
  startedAt = 0;
  /** Whose program the next start runs. */
  command;
  #directory;
  #peerUrl = '';
  /** @type {string[]} */
  #flags = [];
  #env;
  /** @type {Process | null} */
  #child = null;

  /**
   * @param {{ label: string, command: readonly string[], parent: string, name?: string,
   *   env?: Record<string, string> }} options
   *   `parent` is where the server's directory (data and log) is made.
   */
  constructor({ label, command, parent, name = 'bench', env = {} }) {
    this.label = label;
    this.name = name;
    this.command = command;
    this.#env = env;
    this.#directory = mkdtempSync(join(parent, `${label}-`));
  }

  /** Its data folder. */
  get dataPath() {
    return join(this.#directory, 'data');
  }

  get clientUrl() {
    return `http://${HOST}:${this.port}`;
  }

  /** `name=url`, as in --initial-cluster. */
  get entry() {
    return `${this.name}=${this.#peerUrl}`;
  }

  /** False also when the process ended by itself. */
  get running() {
    return this.#child?.isRunning ?? false;
  }

  /** The ports stay the same for all starts. */
  async reservePorts() {
    if (this.port !== 0) return;
    this.port = await freePort();
    this.#peerUrl = `http://${HOST}:${await freePort()}`;
  }

  /**
   * Starts the process on the data left by the start before, if any, and does not wait.
   * @param {readonly string[]} [more] flags of a cluster; the next start has them too, by default.
   */
  async start(more) {
    await this.reservePorts();
    if (more !== undefined) this.#flags = [...more];
    else if (this.#flags.length === 0) this.#flags = ['--initial-cluster', this.entry];
    const client = this.clientUrl;
    const flags = [
      ...['--name', this.name, '--data-dir', this.dataPath],
      ...['--listen-client-urls', client, '--advertise-client-urls', client],
      ...['--listen-peer-urls', this.#peerUrl, '--initial-advertise-peer-urls', this.#peerUrl],
      ...this.#flags,
    ];
    // Node reads all authorities in there before it runs anything, which takes longer than that.
    const env = { NODE_EXTRA_CA_CERTS: undefined, ...this.#env };
    this.startedAt = performance.now();
    this.#child = launch([...this.command, ...flags], this.#logPath(), env);
    this.pid = this.#child.pid;
  }

  /**
   * Waits for the next acknowledged write and returns the milliseconds since the start.
   * @param {number} timeoutMs
   */
  async firstWrite(timeoutMs) {
    const until = performance.now() + timeoutMs;
    for (;;) {
      if (await this.#tryWrite(timeoutMs)) return performance.now() - this.startedAt;
      if (!this.running || performance.now() > until) {
        throw new Error(`${this.label} does not take writes:\n${this.logTail()}`);
      }
      await sleep(RETRY_MS);
    }
  }

  /**
   * True when a write was acknowledged. Every failure means "not yet": refused while nobody
   * listens, cut or answered with an error while the server is not ready.
   * @param {number} timeoutMs
   */
  async #tryWrite(timeoutMs) {
    /** @type {Http2Connection | null} */
    let connection = null;
    /** @type {(error: Error) => void} */
    let onFailure = () => {};
    const failed = new Promise((_, reject) => {
      onFailure = reject;
    });
    failed.catch(() => {});
    try {
      connection = await Http2Connection.open({
        host: HOST,
        port: this.port,
        onFailure,
        timeoutMs,
      });
      const message = putRequest({ key: 'bench-start', value: 'started' });
      await Promise.race([failed, request(connection, PUT, message, answerRevision)]);
      return true;
    } catch {
      return false;
    } finally {
      connection?.close();
    }
  }

  /** Memory in MiB as the kernel counts it for this process. */
  memory() {
    const status = readFileSync(`/proc/${this.pid}/status`, 'latin1');
    const mib = (/** @type {string} */ name) => {
      const match = new RegExp(`^${name}:\\s+(\\d+) kB`, 'm').exec(status);
      return Math.round(Number(match?.[1] ?? 0) / 1024);
    };
    return { peakRss: mib('VmHWM'), rss: mib('VmRSS'), anon: mib('RssAnon'), file: mib('RssFile') };
  }

  /** @param {NodeJS.Signals} signal */
  signal(signal) {
    this.#child?.kill(signal);
  }

  /** Ends the process; the data stays for another start. */
  async stop(/** @type {NodeJS.Signals} */ signal = 'SIGTERM') {
    await this.#child?.shutDown(signal, STOP_MS_MAX);
  }

  /** Ends the process and removes what it left. */
  async remove() {
    await this.stop();
    rmSync(this.#directory, { recursive: true, force: true });
  }

  /** Empty before the first start. */
  logTail() {
    if (this.pid === 0) return '';
    return readFileSync(this.#logPath(), 'utf8').slice(-LOG_TAIL_CHARS);
  }

  #logPath() {
    return join(this.#directory, 'log');
  }
}
