// The command line of `npm run bench`.

import { tmpdir } from 'node:os';
import { parseArgs } from 'node:util';
import { LOADS } from './etcd-tool.mjs';
import { PROGRAMS } from './sides.mjs';
import { WORKLOADS } from './workloads.mjs';

export const TOOL_NAMES = [...LOADS.map(({ name }) => name), 'startup'];
const GENERATOR_NAMES = WORKLOADS.map(({ name }) => name);

export const HELP = `Usage: npm run bench -- [options]

Compares this build with etcd, using etcd's own benchmark tool.

  --ours CMD, --other CMD  the servers (default: this build, and the reference etcd built with Go)
  --rounds N               rounds per server (default 5; 3 with --against or the generator)
  --only A,B               ${TOOL_NAMES.join(', ')}
  --scale X                multiply the numbers of requests and keys
  --cluster                send the loads to the leader of three members
  --tool PATH              etcd's benchmark program (default: built with Go)
  --dir DIR                where data goes; must be on a disk (default: the temporary directory)
  --out FILE, --label TEXT the result file (default bench/results/DATE-LABEL.json)
  --calm CORES             before a round, wait until other programs use fewer cores than this
  --publish                make this run the table and plot of bench/README.md
  --append                 with --publish, add this run's tables below the published ones
  --from FILE              print or publish a result file instead of measuring
  --against COMMIT         a short run: puts and ranges beside that commit, startup beside both

These options select the project's own load generator, which checks every response's content:

  --only A,B               ${GENERATOR_NAMES.join(', ')}
  --seconds N, --warmup N  the length of a round and its warm-up (default 3 and 1)
  --profile                print where this build spends its CPU time
  --guard                  fail if a request takes over 1.5 times the CPU of the last release,
                           or of the commit in --against`;

const TEXT = /** @type {const} */ ({ type: 'string' });
const SWITCH = /** @type {const} */ ({ type: 'boolean' });
const SHARED = {
  ours: TEXT,
  other: TEXT,
  rounds: TEXT,
  only: TEXT,
  against: TEXT,
  dir: TEXT,
  out: TEXT,
  label: TEXT,
  calm: TEXT,
  help: SWITCH,
};
const FOR_TOOL = {
  scale: TEXT,
  cluster: SWITCH,
  tool: TEXT,
  publish: SWITCH,
  append: SWITCH,
  from: TEXT,
};
const FOR_GENERATOR = {
  seconds: TEXT,
  warmup: TEXT,
  profile: SWITCH,
  guard: SWITCH,
};

/** @typedef {ReturnType<typeof parseOptions>} Options */

/** @param {string[]} args */
export function parseOptions(args) {
  const { values } = parseArgs({ args, options: { ...SHARED, ...FOR_TOOL, ...FOR_GENERATOR } });
  const only = values.only?.split(',');
  const useGenerator =
    Object.keys(values).some((name) => name in FOR_GENERATOR) ||
    GENERATOR_NAMES.some((name) => only?.includes(name));
  const names = useGenerator ? GENERATOR_NAMES : TOOL_NAMES;
  const unknown = only?.find((name) => !names.includes(name));
  if (unknown !== undefined) throw new Error(`"${unknown}" is not one of ${names.join(', ')}`);
  const misplaced = Object.keys(values).find((name) => useGenerator && name in FOR_TOOL);
  if (misplaced) throw new Error(`--${misplaced} does not apply to the project's load generator`);
  if (values.append && !values.publish) throw new Error('--append needs --publish');
  if (values.publish && values.against) throw new Error('--publish does not apply to --against');

  /** @type {(name: keyof typeof values, fallback: number, min: number) => number} */
  const number = (name, fallback, min) => {
    const value = Number(values[name] ?? fallback);
    if (Number.isFinite(value) && value >= min) return value;
    throw new Error(`--${name} must be a number of at least ${min}, not "${values[name]}"`);
  };
  return {
    ...values,
    only,
    useGenerator,
    ours: values.ours ?? PROGRAMS.ours,
    dir: values.dir ?? tmpdir(),
    rounds: Math.floor(number('rounds', useGenerator || values.against ? 3 : 5, 1)),
    scale: number('scale', values.against ? 0.5 : 1, 0.01),
    calm: values.calm === undefined ? null : number('calm', 0, 0),
    seconds: number('seconds', 3, 0.01),
    warmup: number('warmup', 1, 0),
  };
}
