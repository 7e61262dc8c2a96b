// Runs `etcd-node lab patroni run` for tests, and checks that it leaves nothing behind.
import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join, parse, resolve } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import type { Result } from '../../src/lab/scenario/result.ts';
import { LAB_MS_MAX, left } from './patroni-lab.ts';
import { Program } from './program.ts';

const CLEAN_UP_MS_MAX = 120_000;

export const shipped = (name: string): string =>
  readFileSync(`docs/patroni/scenarios/${name}.yml`, 'utf8');

export class ScenarioRun {
  readonly dir = mkdtempSync(join(tmpdir(), 'scenario-'));
  /** The lab's TMPDIR. */
  readonly tmp = join(this.dir, 'tmp');
  readonly program: Program;
  readonly #base: string;

  /** `args` begin with the scenario. `files` are written to the working directory. */
  constructor(args: readonly string[], files: Readonly<Record<string, string>> = {}) {
    mkdirSync(this.tmp);
    for (const dir of [this.dir, this.tmp]) chmodSync(dir, 0o755);
    for (const [name, text] of Object.entries(files)) writeFileSync(join(this.dir, name), text);
    this.#base = join(this.dir, 'patroni-results', parse(args[0] ?? '').name);
    const command = [process.execPath, resolve('dist/etcd.js'), 'lab', 'patroni', 'run', ...args];
    this.program = new Program(command, { cwd: this.dir, env: { TMPDIR: this.tmp } });
    onTestFinished(async () => {
      await this.program.close();
      await this.untilNothingIsLeft();
      rmSync(this.dir, { recursive: true });
    }, LAB_MS_MAX);
  }

  file(extension: 'json' | 'xml' | 'html'): string {
    return readFileSync(`${this.#base}.${extension}`, 'utf8');
  }

  get result(): Result {
    return JSON.parse(this.file('json'));
  }

  /** Processes and files. */
  get leftovers(): string[] {
    return [...left(this.tmp), ...readdirSync(this.tmp)];
  }

  /** Returns at once if the program has exited. */
  async untilPrinted(text: RegExp): Promise<void> {
    const { program } = this;
    const isThere = (): boolean => program.hasEnded || text.test(program.output);
    await expect.poll(isThere, { timeout: LAB_MS_MAX }).toBe(true);
    expect(program.output + program.log).toMatch(text);
  }

  async untilNothingIsLeft(): Promise<void> {
    await expect
      .poll(() => this.leftovers, { timeout: CLEAN_UP_MS_MAX, interval: 200 })
      .toEqual([]);
  }

  async expectExit(code: number): Promise<void> {
    const { program } = this;
    const ending = await program.end(LAB_MS_MAX);
    expect(ending, program.output + program.log).toEqual({ code, signal: null });
    expect(readdirSync(this.tmp)).toEqual([]);
    await this.untilNothingIsLeft();
  }
}
