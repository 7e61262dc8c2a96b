/**
 * Each of the programs in `programs/` gets the same verdict on Go's etcd and on the kit, with one
 * member and with three.
 *
 * @module-tag ci-long
 */

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import { clientPrograms } from '../support/go-programs.mjs';
import { startCluster, startEtcd } from '../support/kit.ts';
import { freeAddresses } from '../support/member-flags.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { Server } from '../support/server.ts';
import { findBinaries } from './binaries.ts';

const RUN_MS_MAX = 100_000;
/**
 * This program fails on one member of etcd, but at a follower, whose writes are slower, it can
 * pass for a minute. The kit must fail it in both places.
 */
const RARE_AT_A_FOLLOWER = 'observer-sees-every-leader';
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
    /** A program for one member talks to a follower. */
    const endpointsOf = (name: string, urls: readonly string[], leader?: string): string =>
      clusterNames.includes(name) ? urls.join() : String(urls.find((url) => url !== leader));

    it('are present in the expected number', () =>
      expect([names.length, clusterNames.length]).toEqual(counts));

    it.each(names)(`${verdict} on etcd: %s`, async (name) => {
      const server = await Server.start({ label: 'etcd', command: go });
      onTestFinished(() => server.close('SIGKILL'));
      await expectVerdict(name, server.url, verdict);
    });

    it.each(names)(`${verdict} on the test kit: %s`, async (name) => {
      await using etcd = await startEtcd({ behaveAs: '3.7', orderSeed });
      await expectVerdict(name, etcd.clientUrls.join(), verdict);
    });

    const onThreeOfEtcd = [...names, ...clusterNames].filter((name) => name !== RARE_AT_A_FOLLOWER);
    it.each(onThreeOfEtcd)(`${verdict} on three members of etcd: %s`, async (name) => {
      await using cluster = await ProcessCluster.of(await freeAddresses(3), {
        command: go,
      }).start();
      const urls = cluster.members.map(({ url }) => url);
      await expectVerdict(name, endpointsOf(name, urls, (await cluster.leader()).url), verdict);
    });

    it.each([...names, ...clusterNames])(
      `${verdict} on a three-member test kit cluster: %s`,
      async (name) => {
        await using cluster = await startCluster(3, { behaveAs: '3.7', orderSeed });
        const [leader] = (await cluster.leader()).clientUrls;
        await expectVerdict(name, endpointsOf(name, cluster.clientUrls, leader), verdict);
      },
    );

    it.each(clusterNames)(
      'that need a cluster all pass on a single test kit member: %s',
      async (name) => {
        await using etcd = await startEtcd({ behaveAs: '3.7', orderSeed });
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
