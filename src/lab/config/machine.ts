/** Finds the settings of a production file with which PostgreSQL cannot start on this machine. */

import { execFile } from 'node:child_process';
import { readdir } from 'node:fs/promises';
import { totalmem } from 'node:os';
import { join, parse } from 'node:path';

/**
 * What this machine offers PostgreSQL. A list is null if it could not be read: the related settings
 * are then kept, and PostgreSQL reports what it lacks.
 */
export interface Machine {
  readonly libraries: readonly string[] | null;
  readonly locales: readonly string[] | null;
  readonly postgresMajor: number;
  readonly buffersBytesMax: number;
}

/** Why a setting cannot work here. `value` replaces it; without one, the setting is left out. */
interface Misfit {
  readonly reason: string;
  readonly value?: string;
}

const TOOL_MS_MAX = 60_000;
const PAGE_BYTES = 8192;
const UNITS: Readonly<Record<string, number>> = {
  B: 1,
  kB: 2 ** 10,
  MB: 2 ** 20,
  GB: 2 ** 30,
  TB: 2 ** 40,
};

/** Parses a size of PostgreSQL, or returns NaN. A number without a unit counts `unitBytes`. */
export function bytesOf(value: unknown, unitBytes: number): number {
  const [, count, unit] = /^([\d.]+) *(\w*)$/.exec(String(value).trim()) ?? [];
  return Number(count) * (unit ? Number(UNITS[unit]) : unitBytes);
}

function outputOf(program: string, flag: string): Promise<string | null> {
  return new Promise((resolve) => {
    execFile(program, [flag], { timeout: TOOL_MS_MAX }, (error, stdout) =>
      resolve(error ? null : stdout.trim()),
    );
  });
}

export async function inspectMachine(binDir: string, version: string, bytesMax = totalmem() / 4) {
  const libDir = await outputOf(join(binDir, 'pg_config'), '--pkglibdir');
  const files = libDir === null ? null : await readdir(libDir).catch(() => null);
  return {
    libraries: files?.map((file) => parse(file).name) ?? null,
    locales: (await outputOf('locale', '-a'))?.split('\n') ?? null,
    postgresMajor: Number.parseInt(version, 10),
    buffersBytesMax: bytesMax,
  };
}

/** Returns why a PostgreSQL parameter or initdb option cannot work here, if it cannot. */
export function misfitOf(machine: Machine, name: string, value: unknown): Misfit | undefined {
  const text = String(value ?? '');
  if (/_preload_libraries$/i.test(name)) return missingLibraries(machine, text);
  if (/^(locale|lc[_-]\w+)$/i.test(name) && !hasLocale(machine, text)) {
    return { reason: `this machine lacks the locale ${text}` };
  }
  const isBuiltin = name === 'builtin-locale' || (name === 'locale-provider' && text === 'builtin');
  if (isBuiltin && machine.postgresMajor < 17) {
    return { reason: 'the builtin locale provider needs PostgreSQL 17' };
  }
  if (/^huge_pages$/i.test(name) && /^(on|true)$/i.test(text)) {
    return { reason: 'this machine may have no huge pages' };
  }
  if (/^(shared|wal)_buffers$/i.test(name) && bytesOf(text, PAGE_BYTES) > machine.buffersBytesMax) {
    return { reason: "it would take too much of this machine's memory" };
  }
  return undefined;
}

function hasLocale({ locales }: Machine, locale: string): boolean {
  // `locale -a` may print en_US.UTF-8 as en_US.utf8.
  const plain = (text: string): string => text.toLowerCase().replaceAll('-', '');
  return locale === '' || (locales?.some((one) => plain(one) === plain(locale)) ?? true);
}

/** Safety: a library outside PostgreSQL's own directory counts as missing, and is never loaded. */
function missingLibraries({ libraries }: Machine, list: string): Misfit | undefined {
  const wanted = list.split(',').flatMap((one) => one.trim() || []);
  const missing = wanted.filter((one) => {
    const name = one.replaceAll('"', '').replace(/^\$libdir\/|\.(so|dylib)$/g, '');
    return name.includes('/') || libraries?.includes(name) === false;
  });
  if (missing.length === 0) return undefined;
  const value = wanted.filter((one) => !missing.includes(one)).join();
  return { reason: `this PostgreSQL lacks ${missing.join(', ')}`, value };
}
