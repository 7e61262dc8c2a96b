// Runs `etcdctl du` in this process.
import { expect } from 'vitest';
import { sizesOf } from '../../src/cli/etcdctl/key-sizes.ts';
import { etcdctl } from '../../src/cli/etcdctl/program.ts';
import { rangeOf } from '../../src/client/kv/pairs.ts';
import { Connection } from '../../src/client/transport/connection.ts';
import { runCommand } from './command.ts';

interface Row {
  readonly prefix: string;
  readonly keys: number;
  readonly live_bytes: number;
  readonly history_bytes: number | null;
}

export async function runDu(endpoint: string, words: readonly string[]) {
  const args = ['du', ...words, `--endpoints=${endpoint}`, '--command-timeout=30s'];
  const { code, stdout: out, stderr: err } = await runCommand(etcdctl, args);
  return { code, out, err };
}

export async function duOf(endpoint: string, ...words: string[]) {
  const { code, out, err } = await runDu(endpoint, [...words, '-w=json']);
  expect(code, err).toBe(0);
  return JSON.parse(out) as { revision: number; prefixes: Row[]; total: Row };
}

/** Counts the live keys, and runs `change` between the first two pages. */
export async function keysSeenDuring(endpoint: string, change: () => Promise<unknown>) {
  const connection = new Connection([endpoint], {});
  const pages: number[] = [];
  try {
    for await (const { sizes } of sizesOf(connection, rangeOf({ prefix: '' }))) {
      if (pages.push(sizes.filter(({ liveBytes }) => liveBytes > 0).length) === 1) await change();
    }
  } finally {
    connection.close();
  }
  expect(pages.length).toBeGreaterThan(2);
  return pages.reduce((sum, keys) => sum + keys);
}
