// Stages the files of the system packages in a directory, and imitates the socket on which systemd
// receives a service's notifications.
import { execFile } from 'node:child_process';
import { copyFile, readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { assert } from '../../src/base/assert.ts';
import { Program } from '../support/program.ts';

const run = promisify(execFile);
const RECEIVER = fileURLToPath(new URL('notify-receiver.py', import.meta.url));
const STAGE_MS_MAX = 600_000;
const ENDINGS: Readonly<Record<string, RegExp>> = {
  archive: /\.tar\.gz$/,
  sbom: /\.cdx\.json$/,
  wheel: /-any\.whl$/,
  'linux-wheel': /-manylinux.*\.whl$/,
};

/** Debian's user `nobody`. */
export const NOBODY = 65534;

/** A notification with the credentials that the kernel vouches for. */
export interface Notification {
  readonly text: string;
  readonly pid: number;
  readonly uid: number;
  readonly gid: number;
}

/** Lays out the image's files in `folder` and returns the path of its etcd. Expects a fresh build. */
export async function stage(folder: string): Promise<string> {
  const args = ['scripts/package.mjs', '--stage', folder];
  await run(process.execPath, args, { timeout: STAGE_MS_MAX });
  return join(folder, 'usr/bin/etcd');
}

/**
 * Builds the packages of `kinds`, or all, into `folder`. Expects a fresh build. If TEST_PACKAGES
 * names a directory with all packages, it copies them instead.
 */
export async function buildPackages(folder: string, ...kinds: string[]): Promise<string[]> {
  const built = process.env['TEST_PACKAGES'];
  if (built) return copyPackages(built, folder, kinds);
  const args = ['scripts/package.mjs', '--out', folder, ...kinds.map((kind) => `--only=${kind}`)];
  const { stdout } = await run(process.execPath, args, { timeout: STAGE_MS_MAX });
  return stdout.trim().split('\n');
}

async function copyPackages(from: string, to: string, kinds: readonly string[]): Promise<string[]> {
  const all = await readdir(from);
  const namesOf = (kind: string) => {
    const found = all.filter((name) => ENDINGS[kind]?.test(name) ?? name.endsWith(`.${kind}`));
    assert(found.length > 0, `${from} has a ${kind}`);
    return found;
  };
  const names = kinds.length === 0 ? all : kinds.flatMap(namesOf);
  for (const name of names) await copyFile(join(from, name), join(to, name));
  return names.map((name) => join(to, name));
}

export class NotifyReceiver {
  readonly #program: Program;

  private constructor(program: Program) {
    this.#program = program;
  }

  /** `address` as in NOTIFY_SOCKET: a path, or a name after `@`. */
  static listen(address: string): Promise<NotifyReceiver> {
    return NotifyReceiver.of(new Program(['python3', RECEIVER, address]));
  }

  private static async of(program: Program): Promise<NotifyReceiver> {
    await program.saw('listening\n');
    return new NotifyReceiver(program);
  }

  /** All so far, in order, except the requests for more time that a slow start makes. */
  get received(): readonly Notification[] {
    return this.#program.output
      .split('\n')
      .filter((line) => line.startsWith('{') && line.endsWith('}'))
      .map((line) => JSON.parse(line) as Notification)
      .filter(({ text }) => !text.startsWith('EXTEND_TIMEOUT_USEC='));
  }

  /** Waits for `READY=1`, and returns the first notification. */
  async first(): Promise<Notification> {
    await this.#program.saw('READY=1');
    const [first] = this.received;
    if (first === undefined) throw new Error(this.#program.output);
    return first;
  }

  close(): Promise<void> {
    return this.#program.close();
  }
}
