/** `lab patroni run`: finds the scenario, gives it a lab, writes the results and cleans up. */

import { existsSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { join, parse, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { errorMessage } from '../../base/errors.ts';
import type { Call, Command } from '../../cli/commands/command.ts';
import { MIB, readTextFile } from '../../config/text-file.ts';
import { checkLabArchives } from '../check/files/archives.ts';
import { dirFlag, LAB_FLAGS, optionsOf } from '../config/options.ts';
import { readEffective } from '../observe/settings.ts';
import { pageOf } from './page.ts';
import { exitWith, OUT_FLAG, removeLogs, untilEnded } from './reporting.ts';
import { EXIT_CODES, junitOf, type Result, statusOf, textOf } from './result.ts';
import { play } from './run.ts';
import { parseScenario } from './scenario.ts';
import { withLab } from './temporary.ts';

/** The directory of the bundled scenarios, relative to dist/. */
const SHIPPED = '../docs/patroni/scenarios/';

export const runCommand: Command = {
  use: 'run <scenario>',
  short: 'Run a scenario in a new lab and check its expectations',
  long: `Starts a lab, runs the steps of a scenario, checks its expectations and removes the lab.
The scenario is a YAML file or the name of a shipped one; without it, those are listed. Flags
replace the scenario's options. With --dir, the lab is created there and kept.

Exit code 0: all expectations held. 1: one failed. 2: the lab could not run, or not observe one.`,
  needsFullName: true,
  usageExitCode: EXIT_CODES.error,
  flags: [
    ...LAB_FLAGS,
    dirFlag('an empty directory in which to keep the lab; the default is a temporary one'),
    OUT_FLAG,
  ],
  run: (call) => exitWith(runAndReport(call)),
};

async function runAndReport(call: Call): Promise<Result['status']> {
  const path = pathOf(call.args);
  const { name } = parse(call.args[0] ?? path);
  const base = resolve(call.flag('out'), name);
  if (resolve(path) === `${base}.json`) throw new Error(`the results would overwrite ${path}`);
  const startMs = performance.now();
  let result: Result = {
    name,
    description: '',
    status: 'error',
    error: 'the run did not finish',
    startedAt: new Date().toISOString(),
    durationMs: 0,
    checks: [],
    steps: [],
    lab: null,
    verdict: null,
    record: null,
  };
  // Safety: overwrite earlier results first, so that a crash cannot leave them looking current.
  mkdirSync(call.flag('out'), { recursive: true });
  write(base, result);
  removeLogs(base);
  const update = (part: Partial<Result>): void => {
    result = { ...result, ...part };
  };
  try {
    await untilEnded((signal) => runScenario(call, path, base, signal, update));
  } catch (error) {
    update({ error: errorMessage(error) });
  }
  const durationMs = Math.round(performance.now() - startMs);
  update({ status: statusOf(result.checks, result.error), durationMs });
  write(base, result);
  if (result.error !== null) throw new Error(result.error);
  call.out(`\n${textOf(result)}Results: ${base}.html, .json and .xml\nLogs: ${base}.*.log\n`);
  return result.status;
}

async function runScenario(
  call: Call,
  path: string,
  base: string,
  signal: AbortSignal,
  update: (part: Partial<Result>) => void,
): Promise<void> {
  const scenario = parseScenario(readTextFile(path, MIB), optionsOf(call));
  update({ description: scenario.description });
  const dir = call.isGiven('dir') ? resolve(call.flag('dir')) : undefined;
  // Require an empty directory, because an existing lab would ignore the scenario's configuration.
  if (dir && existsSync(dir) && readdirSync(dir).length > 0) throw new Error(`${dir} is not empty`);
  const options = { ...scenario.options, ...(dir && { dir }) };
  checkLabArchives(options);
  await withLab(options, { logPrefix: `${base}.`, print: call.out, signal }, async (session) => {
    const settings = await readEffective(session.lab);
    update({ lab: { versions: session.versions, settings, changes: session.changes } });
    update(await play(scenario, session, settings, call.out));
    update({ record: structuredClone(session.record) });
  });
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
