// Gets the mutants of some source files from Stryker's instrumenter, and draws samples of them.

import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { cached } from '../../support/cache.mjs';

const STRYKER_VERSION = '10.3.0';
const INSTRUMENTER = '@stryker-mutator/instrumenter';
const INSTALL_MS_MAX = 300_000;

/** The mutants are split into this many parts, and a seed draws from one of them. */
export const PARTS = 20;

export interface Mutant {
  /** A hash of the change and the text of its line, so it stays the same when the line moves. */
  readonly id: string;
  /** The number that switches it on in the instrumented code. */
  readonly index: number;
  readonly file: string;
  readonly line: number;
  readonly from: string;
  readonly to: string;
}

export interface Population {
  /** Where it is cached. The path differs for any other sources. */
  readonly path: string;
  readonly mutants: readonly Mutant[];
  /** The text of each file, with all its mutants behind switches. */
  readonly instrumented: Readonly<Record<string, string>>;
}

interface Position {
  readonly line: number;
  readonly column: number;
}

interface Instrumented {
  readonly files: readonly { name: string; content: string }[];
  readonly mutants: readonly {
    id: string;
    fileName: string;
    replacement: string;
    location: { start: Position; end: Position };
  }[];
}

export function digest(...parts: readonly unknown[]): string {
  return createHash('sha256').update(JSON.stringify(parts)).digest('hex');
}

/** @param sources the text of each file, by its path from the project's root */
export async function populationOf(sources: ReadonlyMap<string, string>): Promise<Population> {
  const name = `etcd-node-mutants/population-${digest(STRYKER_VERSION, [...sources])}.json`;
  const path = await cached(name, async (path) => {
    const { files, mutants } = await instrument(sources);
    const instrumented = Object.fromEntries(files.map((f) => [f.name, withSwitches(f.content)]));
    await writeFile(path, JSON.stringify({ mutants: named(mutants, sources), instrumented }));
  });
  return { path, ...JSON.parse(await readFile(path, 'utf8')) };
}

/** Seeds draw from different parts, unless they differ by a multiple of `PARTS`. */
export function sample(mutants: readonly Mutant[], seed: number, size: number): Mutant[] {
  const part = mutants.filter(({ id }) => Number.parseInt(id, 16) % PARTS === seed % PARTS);
  if (part.length < size) throw new Error(`seed ${seed} has only ${part.length} mutants`);
  return part
    .map((mutant) => ({ mutant, rank: digest(seed, mutant.id) }))
    .sort((a, b) => (a.rank < b.rank ? -1 : 1))
    .slice(0, size)
    .map(({ mutant }) => mutant);
}

async function instrument(sources: ReadonlyMap<string, string>): Promise<Instrumented> {
  const prefix = await cached(`etcd-node-stryker-${STRYKER_VERSION}`, async (path) => {
    await mkdir(path);
    const flags = ['--prefix', path, '--ignore-scripts', '--no-audit', '--no-fund'];
    await promisify(execFile)('npm', ['install', ...flags, `${INSTRUMENTER}@${STRYKER_VERSION}`], {
      timeout: INSTALL_MS_MAX,
    });
  });
  const entry = createRequire(join(prefix, 'index.js')).resolve(INSTRUMENTER);
  const { Instrumenter } = await import(pathToFileURL(entry).href);
  const logger = { debug() {}, info() {}, warn: console.warn, isDebugEnabled: () => false };
  return new Instrumenter(logger).instrument(
    [...sources].map(([name, content]) => ({ name, content, mutate: true })),
    { plugins: null, excludedMutations: [], ignorers: [], noHeader: true },
  );
}

/** Replaces Stryker's helper calls, which are slow in hot loops, with the state of `probe.ts`. */
function withSwitches(code: string): string {
  const body = code
    .replace(/stryMutAct_9fa48\("(\d+)"\)/g, '(mutation$.active === $1)')
    .replace(/stryCov_9fa48\(([^)]*)\)/g, (_, list: string) => {
      const marks = JSON.parse(`[${list}]`).map((i: string) => `mutation$.reached[${i}] = 1`);
      return `void (${marks.join(', ')})`;
    });
  return `const mutation$ = globalThis.mutation;\n${body}`;
}

function named(mutants: Instrumented['mutants'], sources: ReadonlyMap<string, string>): Mutant[] {
  const occurrences = new Map<string, number>();
  const oneLine = (text: string) => text.replace(/\s+/g, ' ').trim();
  return mutants.map(({ id, fileName: file, replacement, location: { start, end } }) => {
    const lines = (sources.get(file) ?? '').split('\n').slice(start.line, end.line + 1);
    const text = lines.join('\n');
    const rest = (lines.at(-1) ?? '').length - end.column;
    const from = oneLine(text.slice(start.column, text.length - rest));
    const to = oneLine(replacement);
    const key = digest(file, lines[0]?.trim(), from, to);
    const occurrence = occurrences.get(key) ?? 0;
    occurrences.set(key, occurrence + 1);
    const line = start.line + 1;
    return { id: digest(key, occurrence).slice(0, 10), index: Number(id), file, line, from, to };
  });
}
