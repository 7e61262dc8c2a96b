// Finds the calls in `src` that sync, and reads what `list.txt` says of them.
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Sync } from './recorder.ts';

const SRC = join(import.meta.dirname, '../../../src');
/** Tests, the simulated disks, the lab's option for synchronous replication, and `which.sync`. */
const EXEMPT =
  /\.test\.ts$|^(platform\/memory-disk|kit\/simulation\/|lab\/(scenario\/|cluster\/programs))/;
const FUNCTIONS =
  '(f|f?data)sync(Sync)?|sync(Now|Dir|OutputDir|Directory|Tree)?|(create|replace)File';
const SYNC = new RegExp(
  `\\b(${FUNCTIONS})\\((\\(.*?\\)|[^()])*\\)?|\\bwrite\\w*\\(.*\\b(sync|flush):[^)]*\\)?|` +
    '\\b(sync|flush): true|\\bO_D?SYNC\\b',
  'g',
);
const COMMENT_OR_DECLARATION = /^\s*(\/?\*|\/\/)|\bfunction |^\s*(async )?#?\w+\(.*\): /;

export interface Site {
  readonly file: string;
  readonly call: string;
  readonly line: number;
  readonly column: number;
}

export function sitesIn(file: string, source: string): Site[] {
  if (source.search(SYNC) < 0) return [];
  return source.split('\n').flatMap((text, i) => {
    const matches = COMMENT_OR_DECLARATION.test(text) ? [] : [...text.matchAll(SYNC)];
    return matches.map(({ 0: call, index }) => ({
      file,
      call: call.replace(/, (\w+\.)?#?syncs\)$/, ')'),
      line: i + 1,
      column: index + 1,
    }));
  });
}

export const SITES: readonly Site[] = readdirSync(SRC, { recursive: true, encoding: 'utf8' })
  .filter((file) => file.endsWith('.ts') && !EXEMPT.test(file))
  .sort()
  .flatMap((file) => sitesIn(file, readFileSync(join(SRC, file), 'utf8')));

/** The sites on the stack of a recorded sync. */
export function sitesOf({ caller, path }: Sync): Site[] {
  const frames = [...(caller?.stack ?? '').matchAll(/.*\/src\/(.*):(\d+):(\d+)/g)];
  const sites = frames.flatMap(([, file, line, column]) => {
    const inLine = SITES.filter((site) => site.file === file && site.line === Number(line));
    return inLine.findLast((site) => site.column <= Number(column)) ?? inLine.slice(0, 1);
  });
  // A table is written in the background, so the stack ends before the call that began it.
  const isTable = path.endsWith('.ldb') && sites[0]?.file === 'storage/files.ts';
  return isTable
    ? [...sites, ...SITES.filter(({ call }) => call.startsWith('createFile(path,'))]
    : sites;
}

/** The rows of `list.txt`, which are in the order of `SITES`. */
export const LISTED = readFileSync(join(import.meta.dirname, 'list.txt'), 'utf8')
  .split('\n')
  .filter((line) => /^\w/.test(line))
  .map((line, i) => {
    const [file, call, tests = '', remark] = line.split(/ +\| /);
    return { name: `${file} ${call}`, tests: tests.split(', '), remark, site: SITES[i] as Site };
  });
