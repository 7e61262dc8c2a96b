/** `lab patroni run`: finds the scenario, gives it a lab, writes the results and cleans up. */

import { existsSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { join, parse, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type Call, type Command, CommandError } from '../../commands/command.ts';
import { MIB, readTextFile } from '../../config/text-file.ts';
import { LAB_FLAGS, optionsOf } from '../options.ts';
import { startLab } from '../session.ts';
import { pageOf } from './page.ts';
import { EXIT_CODES, junitOf, type Result, statusOf, textOf } from './result.ts';
import { messageOf, play, settingsOf } from './run.ts';
import { parseScenario } from './scenario.ts';
import { inTemporaryDirectory } from './temporary.ts';

/** Relative to dist/. */
const SHIPPED = '../docs/patroni/scenarios/';
const ENDINGS = ['SIGINT', 'SIGTERM', 'uncaughtException'] as const;

export const runCommand: Command = {
  use: 'run <scenario>',
  short: 'Run a scenario in a new lab and check its expectations',
  long: `Starts a lab, runs the steps of a scenario, checks its expectations and removes the lab.
The scenario is a YAML file or the name of a shipped one; without it, those are listed. Flags
replace the scenario's options. With --dir, the lab is created there and kept.

Exit code 0: all expectations held. 1: one failed. 2: the lab could not run, or not observe one.`,
  needsFullName: true,
  misuseCode: EXIT_CODES.error,
  flags: [
    ...LAB_FLAGS,
    {
      name: 'out',
      kind: 'string',
      default: 'patroni-results',
      usage: 'directory for the JSON, JUnit and HTML results',
      isDirectory: true,
    },
  ],
  async run(call) {
    const status = await runAndReport(call).catch((error) => {
      throw new CommandError(EXIT_CODES.error, messageOf(error));
    });
    if (status !== 'passed') throw new CommandError(EXIT_CODES[status], '');
  },
};

async function runAndReport(call: Call): Promise<Result['status']> {
  const path = pathOf(call.args);
  const { name } = parse(path);
  const base = resolve(call.flag('out'), name);
  if (resolve(path) === `${base}.json`) throw new Error(`the results would overwrite ${path}`);
  const startMs = performance.now();
  let result: Result = {
    ...{ name, description: '', status: 'error', error: 'the run did not finish' },
    ...{ startedAt: new Date().toISOString(), durationMs: 0 },
    ...{ checks: [], steps: [], lab: null, verdict: null, record: null },
  };
  // Safety: however this process exits, the results of an earlier run do not stand for this one.
  mkdirSync(call.flag('out'), { recursive: true });
  write(base, result);
  const update = (part: Partial<Result>): void => {
    result = { ...result, ...part };
  };
  try {
    await untilEnded((signal) => runScenario(call, path, signal, update));
  } catch (error) {
    update({ error: messageOf(error) });
  }
  const durationMs = Math.round(performance.now() - startMs);
  update({ status: statusOf(result.checks, result.error), durationMs });
  write(base, result);
  if (result.error !== null) throw new Error(result.error);
  call.out(`\n${textOf(result)}Results: ${base}.html, .json and .xml\n`);
  return result.status;
}

async function runScenario(
  call: Call,
  path: string,
  signal: AbortSignal,
  update: (part: Partial<Result>) => void,
): Promise<void> {
  const scenario = parseScenario(readTextFile(path, MIB), optionsOf(call));
  update({ description: scenario.description });
  const runIn = async (dir: string): Promise<void> => {
    const options = { spreadPorts: true, ...scenario.options, dir };
    const lab = await startLab(options, call.out, signal);
    try {
      update({ lab: { versions: lab.versions, settings: settingsOf(lab), changes: lab.changes } });
      update(await play(scenario, lab, call.out));
      update({ record: structuredClone(lab.record) });
    } finally {
      await lab.close();
    }
  };
  if (!call.isGiven('dir')) return inTemporaryDirectory(runIn);
  const dir = resolve(call.flag('dir'));
  // An existing lab would keep its own configuration.
  if (existsSync(dir) && readdirSync(dir).length > 0) throw new Error(`${dir} is not empty`);
  return runIn(dir);
}

function pathOf([name, ...more]: readonly string[]): string {
  if (more.length > 0) throw new Error('run takes one scenario');
  if (name !== undefined && existsSync(name) && !statSync(name).isDirectory()) return name;
  const directory = fileURLToPath(new URL(SHIPPED, import.meta.url));
  const names = readdirSync(directory).map((file) => parse(file).name);
  if (name !== undefined && names.includes(name)) return join(directory, `${name}.yml`);
  const problem = name === undefined ? 'run needs a scenario' : `there is no file ${name}`;
  throw new Error(`${problem}. These are in ${directory}:\n  ${names.sort().join('\n  ')}`);
}

function write(base: string, result: Result): void {
  writeFileSync(`${base}.xml`, junitOf(result));
  writeFileSync(`${base}.json`, `${JSON.stringify(result)}\n`);
  writeFileSync(`${base}.html`, pageOf(result));
}

/** Turns what would end the process, with an exit code of Node's choice, into an error. */
async function untilEnded(work: (signal: AbortSignal) => Promise<void>): Promise<void> {
  const controller = new AbortController();
  const end = (cause: unknown): void =>
    controller.abort(new Error(`interrupted by ${messageOf(cause)}`));
  for (const event of ENDINGS) process.on(event, end);
  try {
    await work(controller.signal);
  } finally {
    for (const event of ENDINGS) process.off(event, end);
  }
  controller.signal.throwIfAborted();
}
