// A program under test: its process, log lines and exit status. Tests, the fuzzer and the
// benchmarks all start their servers with it. Every wait has a timeout, and a failed wait shows the
// program's output.
import { type ChildProcess, spawn } from 'node:child_process';
import { UnexpectedLines } from './unexpected-lines.ts';

const WAIT_MS_MAX = 30_000;
const LOG_BYTES_MAX = 1024 * 1024;

export interface ProgramOptions {
  /** Added to PATH alone: nothing of the tests' own environment reaches the program. */
  readonly env?: Readonly<NodeJS.ProcessEnv>;
  readonly cwd?: string;
  /** User and group, for tests that run as root. */
  readonly user?: number;
  /** A file descriptor that gets stdout and stderr. `log` and `output` then stay empty. */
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
  #heard: () => void = () => undefined;
  #ending: Ending | null = null;
  readonly #unexpected = new UnexpectedLines();

  constructor([file = '', ...args]: readonly string[], options: ProgramOptions = {}) {
    const { PATH = '' } = process.env;
    const { env, cwd, user, writeTo = 'pipe', onText } = options;
    this.#child = spawn(file, args, {
      env: { PATH, ...env },
      stdio: ['ignore', writeTo, writeTo],
      ...(cwd === undefined ? {} : { cwd }),
      ...(user === undefined ? {} : { uid: user, gid: user }),
    });
    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      stream?.setEncoding('utf8').on('data', (text: string) => {
        if (stream === this.#child.stderr) this.#log = (this.#log + text).slice(-LOG_BYTES_MAX);
        else this.#output = (this.#output + text).slice(-LOG_BYTES_MAX);
        this.#unexpected.read(text);
        onText?.(text);
        this.#heard();
      });
    }
    this.ended = new Promise((resolve, reject) => {
      this.#child.once('error', reject);
      this.#child.once('close', (code, signal) => {
        this.#ending = { code, signal };
        this.#heard();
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
        // The last line, of which only a part has come.
        return [];
      }
    });
  }

  /** Until the log or the output holds the text; rejects when the program ends before that. */
  async saw(text: string): Promise<void> {
    await this.#until(() => {
      if (this.#log.includes(text) || this.#output.includes(text)) return true;
      if (this.#ending === null) return false;
      throw new Error(`ended before "${text}":\n${this.#log}`);
    }, `no "${text}"`);
  }

  kill(signal: NodeJS.Signals): void {
    this.#child.kill(signal);
  }

  /** How it ended after the signal. */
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

  /** For afterEach: whatever became of the test, the process is gone, and met no bug. */
  async close(): Promise<void> {
    if (this.#ending === null) {
      this.kill('SIGKILL');
      await this.ended;
    }
    this.#unexpected.check();
  }

  #until(holds: () => boolean, complaint: string, msMax = WAIT_MS_MAX): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        reject(new Error(`${complaint} within ${msMax} ms:\n${this.#log}`));
      }, msMax);
      this.#heard = () => {
        try {
          if (!holds()) return;
          resolve();
        } catch (error) {
          reject(error);
        }
        clearTimeout(timer);
        this.#heard = () => undefined;
      };
      this.#heard();
    });
  }
}
