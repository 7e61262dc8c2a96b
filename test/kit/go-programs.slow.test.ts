/**
 * Each of the programs in `test/compat/programs` gets the same verdict on Go's etcd and on the kit, with one
 * member and with three.
 *
 * @module-tag ci-long
 */

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { startCluster, startEtcd } from '../../src/index.ts';
import { EMBEDDED, ETCD_3_7 } from '../support/etcd-programs.ts';
import { clientPrograms } from '../support/go-programs.mjs';

const RUN_MS_MAX = 100_000;
const orderSeed = Number(process.env['SEED'] ?? 1);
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
  { kind: 'wrong', verdict: 'fail', counts: [28, 14] },
  { kind: 'right', verdict: 'pass', counts: [14, 7] },
])(
  'the sample client programs labelled $kind',
  { timeout: 2 * RUN_MS_MAX },
  ({ kind, verdict, counts }) => {
    const needing = (needs?: string): string[] =>
      all
        .filter((each) => each['kind'] === kind && each['needs'] === needs)
        .map(({ name = '' }) => name);
    const [names, clusterNames] = [needing(), needing('cluster')];

    it('are present in the expected number', () =>
      expect([names.length, clusterNames.length]).toEqual(counts));

    describe.each([
      ["Go's etcd", ETCD_3_7],
      ['the embedded server', EMBEDDED],
    ])('on %s', (_, program) => {
      it.each(names)(`${verdict} on one member: %s`, async (name) => {
        await using etcd = await startEtcd({ program, orderSeed });
        await expectVerdict(name, etcd.clientUrls.join(), verdict);
      });

      it.each([...names, ...clusterNames])(`${verdict} on three members: %s`, async (name) => {
        await using cluster = await startCluster(3, { program, orderSeed });
        // A program for one member talks to a follower.
        const { clientUrls } = clusterNames.includes(name) ? cluster : await cluster.follower();
        await expectVerdict(name, clientUrls.join(), verdict);
      });
    });

    it.each(clusterNames)(
      'that need a cluster all pass on a single test kit member: %s',
      async (name) => {
        await using etcd = await startEtcd({ orderSeed });
        await expectVerdict(name, etcd.clientUrls.join(), 'pass');
      },
    );
  },
);

it('a program that relies on the order of lease keys passes with behaveAs etcd-node', {
  timeout: RUN_MS_MAX,
}, async () => {
  await using etcd = await startEtcd({ behaveAs: 'etcd-node' });
  await expectVerdict('lease-keys-stable', etcd.clientUrls.join(), 'pass');
});
