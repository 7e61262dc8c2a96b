// Runs `etcd-node lab patroni run` or `check` for tests, and checks that it leaves nothing behind.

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
import { dirname, join, parse } from 'node:path';
import { expect, onTestFinished, vi } from 'vitest';
import type { Report } from '../../src/lab/check/report/report.ts';
import type { Result } from '../../src/lab/scenario/result.ts';
import { LAB_MS_MAX, left, temporaryFiles } from './patroni-lab.ts';
import { Program } from './program.ts';
import { commandOf } from './shipped.ts';

const CLEAN_UP_MS_MAX = 120_000;

export const shipped = (name: string): string =>
  readFileSync(`docs/patroni/scenarios/${name}.yml`, 'utf8');

/** Patroni allows no shorter ttl. */
export const QUICK = { ttl: 20, loop_wait: 2, retry_timeout: 5 };

/** A patroni.yml with that timing. JSON is YAML. */
export function patroniFile(dcs: object = {}, local: object = {}): string {
  const postgresql = { use_pg_rewind: true };
  return JSON.stringify({ bootstrap: { dcs: { ...QUICK, postgresql, ...dcs } }, ...local });
}

/** A concurrent test passes its own `onTestFinished`. */
export function startCheck(file: string, flags: readonly string[], onFinished = onTestFinished) {
  const files = { 'patroni.yml': file };
  return new ScenarioRun<Report>(['patroni.yml', ...flags], files, onFinished, 'check');
}

export class ScenarioRun<Json = Result> {
  readonly dir = mkdtempSync(join(tmpdir(), 'scenario-'));
  /** The lab's TMPDIR. */
  readonly tmp = join(this.dir, 'tmp');
  readonly program: Program;
  readonly #base: string;

  /** `args` begin with the scenario. `files` are written to the working directory. */
  constructor(
    args: readonly string[],
    files: Readonly<Record<string, string | Buffer>> = {},
    onFinished = onTestFinished,
    verb: 'run' | 'check' = 'run',
  ) {
    mkdirSync(this.tmp);
    for (const dir of [this.dir, this.tmp]) chmodSync(dir, 0o755);
    for (const [name, text] of Object.entries(files)) writeFileSync(join(this.dir, name), text);
    const name = parse(args[0] ?? '').name + (verb === 'check' ? '-check' : '');
    this.#base = join(this.dir, 'patroni-results', name);
    const command = [...commandOf('etcd'), 'lab', 'patroni', verb, ...args];
    this.program = new Program(command, { cwd: this.dir, env: { TMPDIR: this.tmp } });
    onFinished(async () => {
      await this.program.close();
      await this.untilNothingIsLeft();
      rmSync(this.dir, { recursive: true });
    }, LAB_MS_MAX);
  }

  file(extension: 'json' | 'xml' | 'html' | `${string}.log`): string {
    return readFileSync(`${this.#base}.${extension}`, 'utf8');
  }

  /** The names of the result files that contain the text. */
  resultsWith(text: string): string[] {
    const dir = dirname(this.#base);
    return readdirSync(dir).filter((name) => readFileSync(join(dir, name)).includes(text));
  }

  get result(): Json {
    return JSON.parse(this.file('json'));
  }

  /** Processes and files. */
  get leftovers(): string[] {
    return [...left(this.tmp), ...temporaryFiles(this.tmp)];
  }

  /** Returns at once if the program has exited. */
  async untilPrinted(text: RegExp): Promise<void> {
    const { program } = this;
    const isThere = (): boolean => program.hasEnded || text.test(program.output);
    await vi.waitUntil(isThere, { timeout: LAB_MS_MAX });
    expect(program.output + program.log).toMatch(text);
  }

  async untilNothingIsLeft(): Promise<void> {
    const options = { timeout: CLEAN_UP_MS_MAX, interval: 200 };
    await vi.waitFor(() => expect(this.leftovers).toEqual([]), options);
  }

  async expectExit(code: number): Promise<void> {
    const { program } = this;
    const ending = await program.end(LAB_MS_MAX);
    expect(ending, program.output + program.log).toEqual({ code, signal: null });
    expect(temporaryFiles(this.tmp)).toEqual([]);
    await this.untilNothingIsLeft();
  }
}
