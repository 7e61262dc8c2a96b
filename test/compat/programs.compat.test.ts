/**
 * Each of the programs in `programs/` gets the same verdict on Go's etcd and on the kit.
 *
 * @module-tag ci-long
 */

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import { startEtcd } from '../../src/index.ts';
import { clientPrograms } from '../support/go-programs.mjs';
import { Server } from '../support/server.ts';
import { findBinaries } from './binaries.ts';

const RUN_MS_MAX = 100_000;
const orderSeed = Number(process.env['SEED'] ?? 1);
const { go } = await findBinaries();
const executable = await clientPrograms();

async function programs(...words: string[]): Promise<Record<string, string>[]> {
  const { stdout } = await promisify(execFile)(executable, words, { timeout: RUN_MS_MAX });
  return stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line));
}

async function expectVerdict(name: string, url: string, verdict: string): Promise<void> {
  const results = await programs('run', name, url);
  expect(results, JSON.stringify(results)).toMatchObject([{ verdict }]);
}

const all = await programs('list');

describe.each([
  { kind: 'wrong', verdict: 'fail', count: 28 },
  { kind: 'right', verdict: 'pass', count: 14 },
])('the $kind programs', { timeout: 2 * RUN_MS_MAX }, ({ kind, verdict, count }) => {
  const names = all.filter((each) => each['kind'] === kind).map(({ name = '' }) => name);

  it('are all listed', () => expect(names).toHaveLength(count));

  it.each(names)(`${verdict} on etcd: %s`, async (name) => {
    const server = await Server.start({ label: 'etcd', command: go });
    onTestFinished(() => server.close('SIGKILL'));
    await expectVerdict(name, server.url, verdict);
  });

  it.each(names)(`${verdict} on the kit: %s`, async (name) => {
    await using etcd = await startEtcd({ behaveAs: '3.7', orderSeed });
    await expectVerdict(name, etcd.clientUrls.join(), verdict);
  });
});

it('a wrong program can pass on a server that keeps its order', {
  timeout: RUN_MS_MAX,
}, async () => {
  await using etcd = await startEtcd({ behaveAs: 'etcd-node' });
  await expectVerdict('lease-keys-stable', etcd.clientUrls.join(), 'pass');
});
