// A process under test: its output and exit status. It defines when a member is ready, and which
// log lines fail a test. Every wait has a timeout, and a failed wait shows the log.
import { type ChildProcess, spawn } from 'node:child_process';
import { inheritedSettings } from './shipped.ts';

/** What a member logs when an error boundary catches an exception, in either log format. */
const UNEXPECTED = /"msg":"unexpected error"|\tunexpected error\t/;
const WAIT_MS_MAX = 30_000;
const READY_MS_MAX = 40_000;
const LOG_BYTES_MAX = 1024 * 1024;

export interface ProgramOptions {
  /** The program inherits only PATH and the shipped settings, and gets these variables too. */
  readonly env?: Readonly<NodeJS.ProcessEnv>;
  readonly cwd?: string;
  /** User and group, for tests that run as root. */
  readonly user?: number;
  /** A file descriptor that gets stdout and stderr. They are then neither kept nor checked. */
  readonly writeTo?: number;
  /** Gets stdout and stderr as they arrive. */
  readonly onText?: (text: string) => void;
}

export interface Ending {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

export class Program {
  readonly ended: Promise<Ending>;
  readonly #child: ChildProcess;
  #log = '';
  #output = '';
  readonly #waiters = new Set<() => void>();
  #ending: Ending | null = null;
  readonly #unexpected: string[] = [];

  constructor([file = '', ...args]: readonly string[], options: ProgramOptions = {}) {
    const { PATH = '' } = process.env;
    const { env, cwd, user, writeTo = 'pipe', onText } = options;
    this.#child = spawn(file, args, {
      env: { PATH, ...inheritedSettings(), ...env },
      stdio: ['ignore', writeTo, writeTo],
      ...(cwd === undefined ? {} : { cwd }),
      ...(user === undefined ? {} : { uid: user, gid: user }),
    });
    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      let partialLine = '';
      stream?.on('end', () => this.#scan(partialLine));
      stream?.setEncoding('utf8').on('data', (text: string) => {
        if (stream === this.#child.stderr) this.#log = (this.#log + text).slice(-LOG_BYTES_MAX);
        else this.#output = (this.#output + text).slice(-LOG_BYTES_MAX);
        const lines = (partialLine + text).split('\n');
        partialLine = lines.pop() ?? '';
        for (const line of lines) this.#scan(line);
        onText?.(text);
        for (const check of this.#waiters) check();
      });
    }
    this.ended = new Promise((resolve, reject) => {
      this.#child.once('error', reject);
      this.#child.once('close', (code, signal) => {
        this.#ending = { code, signal };
        for (const check of this.#waiters) check();
        resolve(this.#ending);
      });
    });
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  get hasEnded(): boolean {
    return this.#ending !== null;
  }

  /** False as soon as it has exited; `hasEnded` also waits for the rest of its output. */
  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }

  get log(): string {
    return this.#log;
  }

  get output(): string {
    return this.#output;
  }

  /** The messages of the log, in order. */
  get messages(): readonly string[] {
    return this.#log.split('\n').flatMap((line) => {
      if (!line.startsWith('{')) return [];
      try {
        return [(JSON.parse(line) as { msg: string }).msg];
      } catch {
        // The last line may be incomplete.
        return [];
      }
    });
  }

  /** Waits for `text` on stderr or stdout. Rejects if the program exits first. */
  async saw(text: string, msMax = WAIT_MS_MAX): Promise<void> {
    await this.#until(
      () => {
        if (this.#log.includes(text) || this.#output.includes(text)) return true;
        if (this.#ending === null) return false;
        throw new Error(`ended before "${text}":\n${this.#log}`);
      },
      `no "${text}"`,
      msMax,
    );
  }

  /** Waits until a member serves clients. Every version of etcd logs the same line. */
  ready(msMax = READY_MS_MAX): Promise<void> {
    return this.saw('ready to serve client requests', msMax);
  }

  kill(signal: NodeJS.Signals): void {
    this.#child.kill(signal);
  }

  /** Sends the signal and waits for the exit. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<Ending> {
    this.kill(signal);
    return this.end();
  }

  /** Like `stop`, but a program that is still running after `graceMs` is killed. */
  async shutDown(signal: NodeJS.Signals, graceMs: number): Promise<void> {
    this.kill(signal);
    const timer = setTimeout(() => this.kill('SIGKILL'), graceMs);
    await this.ended;
    clearTimeout(timer);
  }

  async end(msMax = WAIT_MS_MAX): Promise<Ending> {
    await this.#until(() => this.#ending !== null, 'did not end', msMax);
    return this.ended;
  }

  /** Kills the process if it is running, and throws if it has logged an unexpected error. */
  async close(): Promise<void> {
    if (this.#ending === null) {
      this.kill('SIGKILL');
      await this.ended;
    }
    const { length } = this.#unexpected;
    if (length > 0) throw new Error(`${length} unexpected errors:\n${this.#unexpected[0]}`);
  }

  #scan(line: string): void {
    if (UNEXPECTED.test(line)) this.#unexpected.push(line.slice(0, 2000));
  }

  #until(holds: () => boolean, failure: string, msMax: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        reject(new Error(`${failure} within ${msMax} ms:\n${this.#log}`));
      }, msMax);
      const check = (): void => {
        try {
          if (!holds()) return;
          resolve();
        } catch (error) {
          reject(error);
        }
        clearTimeout(timer);
        this.#waiters.delete(check);
      };
      this.#waiters.add(check);
      check();
    });
  }
}

/** The tests' environment, without the variables that would configure Node or etcd. */
export function childEnv(): NodeJS.ProcessEnv {
  const excluded = /^(ETCD|VITEST|CLUSTER_|NODE_OPTIONS$)/;
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !excluded.test(name)));
}
