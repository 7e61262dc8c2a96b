/** The command line of `npm run bench`. */

import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { GUARD_RATIO_MAX, GUARD_RELEASES, GUARDED_ROWS } from './guard.ts';
import { GROUPS, type Row } from './row.ts';
import { ROWS, rowsNamed } from './rows.ts';

const namesIn = (group: string): string[] => rowsNamed([group]).map(({ name }) => name);

export const HELP = `Usage: npm run bench -- [options]
       npm run bench -- reconnect --help

  --rows A,B      rows, groups or the first words of rows to measure (default: all)
  --rounds N      rounds of each row (default: 5)
  --scale X       multiplies the size of each row (default: 1)
  --cold-only     leaves out the warm run of each load
  --node PATH     the Node that runs etcd-node (default: this one)
  --dist DIR      the build, deb or archive to measure (default: this checkout's build)
  --executable    builds and measures this checkout's executable; --node must be its version
  --against A,B   what to compare with: etcd (default), none, a release, a commit, or anything that --dist takes
  --profile DIR   writes CPU profiles of the measured build, which slows it
  --out FILE      saves every round, and keeps the file's other rows
  --resume        keeps the rounds in that file, and measures the missing ones
  --publish       only regenerates the chart and the published tables from bench/results
  --guard         runs all sides at once; fails above ${GUARD_RATIO_MAX} times the best release's CPU time,
                  or if a heartbeat makes too many calls
  --parallel N    clusters that run at a time in the group faults (default: 4)
  --counts-only   judges that group by its shares and counts, and not by its times
  --logs DIR      keeps the members' logs and the calls of each of its rounds
  --dir DIR       where members keep their data, on a disk (default: the temporary directory)
  --tool PATH     etcd's benchmark tool (default: built with Go on first use)

Groups and their rows:
${GROUPS.map((group) => `  ${group}: ${namesIn(group).join(' ')}`).join('\n')}`;

const OPTIONS = {
  rows: { type: 'string' },
  rounds: { type: 'string', default: '5' },
  scale: { type: 'string', default: '1' },
  'cold-only': { type: 'boolean', default: false },
  node: { type: 'string', default: process.execPath },
  dist: { type: 'string' },
  executable: { type: 'boolean', default: false },
  against: { type: 'string' },
  profile: { type: 'string' },
  out: { type: 'string' },
  resume: { type: 'boolean', default: false },
  publish: { type: 'boolean', default: false },
  guard: { type: 'boolean', default: false },
  parallel: { type: 'string', default: '4' },
  'counts-only': { type: 'boolean', default: false },
  logs: { type: 'string' },
  dir: { type: 'string', default: tmpdir() },
  tool: { type: 'string' },
  help: { type: 'boolean', default: false },
} as const;

export const OWN_DIST = join(import.meta.dirname, '../dist');

type Values = ReturnType<typeof parseArgs<{ options: typeof OPTIONS }>>['values'];

export interface Options
  extends Omit<Values, 'rows' | 'rounds' | 'scale' | 'parallel' | 'against'> {
  readonly rows: readonly Row[];
  readonly rounds: number;
  readonly scale: number;
  readonly parallel: number;
  readonly against: readonly string[];
}

export function parseOptions(args: string[]): Options {
  const { values } = parseArgs({ args, options: OPTIONS });
  const [rounds, scale] = [Number(values.rounds), Number(values.scale)];
  if (!Number.isInteger(rounds) || rounds < 1) throw new Error('--rounds must be 1, 2, 3, …');
  if (!Number.isFinite(scale) || scale <= 0) throw new Error('--scale must be a number above 0');
  const parallel = Number(values.parallel);
  if (!Number.isInteger(parallel) || parallel < 1) throw new Error('--parallel must be 1, 2, 3, …');
  if (values.resume && values.out === undefined) throw new Error('--resume needs --out');
  if (values.publish && args.length > 1) throw new Error('--publish takes no other option');
  if (values.profile !== undefined && values.out !== undefined) {
    throw new Error('--profile slows the server, so its figures cannot be saved with --out');
  }
  if (values.executable && (values.dist ?? values.profile) !== undefined) {
    throw new Error('--executable takes neither --dist nor --profile');
  }
  // The calls inside a deb or an archive cannot be counted.
  const isPackaged = /\.(deb|tar\.gz)$/.test(values.dist ?? '');
  const guarded = isPackaged ? GUARDED_ROWS : [...GUARDED_ROWS, 'heartbeat'];
  const names = values.rows ?? (values.guard ? guarded.join() : undefined);
  const against = values.against ?? (values.guard ? GUARD_RELEASES.join() : undefined) ?? 'etcd';
  return {
    ...values,
    ...{ rounds, scale, parallel, rows: names === undefined ? ROWS : rowsNamed(names.split(',')) },
    against: against === 'none' ? [] : against.split(','),
  };
}
