// A member process repairs its backend from peers of each implementation, and a cluster of the
// last release is upgraded while clients write.

import { execFile } from 'node:child_process';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { flipBit, largeValue } from '../support/damage.ts';
import { builtRelease, PREVIOUS_RELEASE } from '../support/releases.mjs';
import { type Cluster, withCluster } from './support/cluster.ts';
import { Load } from './support/load.ts';
import type { Member } from './support/member.ts';
import { findPrograms } from './support/programs.ts';

const { tested, others, ctl } = await findPrograms();
// By default, etcd 3.7 soon compacts its log and sends a snapshot; 3.4 sends all entries instead.
const OPTIONS = { ctl };
const SLOW = { timeout: 240_000 };
const VALUE = largeValue();
const FROM_PEER = /(can be deleted|replaced damaged values).*"source":"peer"/;
const dbOf = ({ dataDir }: Member): string => join(dataDir, 'member/snap/db');

/** Leaves the member running, with a WAL that no longer reaches back to the first entry. */
async function loseHistory(cluster: Cluster, member: Member): Promise<void> {
  await member.stop();
  cluster.launch(member, ['--ext-scrub-interval=200ms']);
  await member.ready();
  await cluster.ctl(['put', 'large', VALUE], [member]);
  await cluster.fill(member, 200);
  flipBit(join(member.dataDir, 'member/wal'), VALUE);
  await expect.poll(() => member.log).toContain('no longer needed for a restart');
}

async function underLoad(cluster: Cluster, story: (load: Load) => Promise<void>): Promise<void> {
  const load = new Load({ clients: 3, seed: 1, members: () => cluster.members });
  try {
    load.start();
    await load.more(60);
    await story(load);
    await load.more(60);
    await load.stop();
    await cluster.agree();
    for (const member of cluster.members) expect(await load.violations(member)).toEqual([]);
  } finally {
    await load.close();
  }
}

describe.each([tested, ...others])('with peers of $label', (other) => {
  it(
    'a member repairs its backend under load, and at startup with auth on and one peer down',
    SLOW,
    () =>
      withCluster(OPTIONS, async (cluster) => {
        await cluster.bootstrap([tested, other, other]);
        const [member, peer, third] = cluster.members as [Member, Member, Member];
        const id = await cluster.idOf(member);
        await loseHistory(cluster, member);
        await underLoad(cluster, async () => {
          await expect.poll(() => flipBit(dbOf(member), VALUE)).not.toBeNull();
          await expect.poll(() => member.log, { timeout: 60_000 }).toMatch(FROM_PEER);
        });

        await cluster.moveLeader(peer);
        await third.kill();
        // Through a peer: etcd 3.4 ignores the hashed password that newer members propose.
        await cluster.ctl(['user', 'add', 'root:secret'], [peer]);
        await cluster.ctl(['auth', 'enable']);
        cluster.user = 'root:secret';
        await member.kill();
        await rm(dbOf(member), { recursive: true });
        await cluster.restart(member);
        // Neither a backend nor a second peer is left to confirm what the one peer sends.
        expect(member.log).toMatch(/it is unverified.*"source":"peer"/);
        expect(await cluster.ctl(['get', 'large'], [member])).toContain(VALUE);
        await cluster.ctl(['auth', 'disable'], [peer]);
        await cluster.agree([member, peer]);
        expect(await cluster.idOf(member)).toBe(id);
      }),
  );
});

it.each(others)(
  'a member refuses a data directory that $label is running on, even without the flock program',
  SLOW,
  (other) =>
    withCluster(OPTIONS, async (cluster) => {
      await cluster.bootstrap([other]);
      const { dataDir } = must(cluster.members[0], 'the member');
      await expect(startOn(dataDir)).rejects.toThrow('an etcd is running on it');
      await cluster.ctl(['put', 'still', 'running']);
    }),
);

function startOn(dataDir: string): Promise<unknown> {
  const urls = ['listen-client', 'advertise-client', 'listen-peer'].map(
    (name) => `--${name}-urls=http://127.0.0.1:0`,
  );
  const args = ['dist/etcd.js', `--data-dir=${dataDir}`, ...urls];
  return promisify(execFile)(process.execPath, args, { env: { PATH: dataDir }, timeout: 30_000 });
}

it.for([PREVIOUS_RELEASE])(
  'a cluster loses no data in a rolling upgrade from release %s',
  SLOW,
  async (release) => {
    const command = [process.execPath, join(await builtRelease(release), 'dist/etcd.js')];
    const old = { ...tested, label: release, command };
    await withCluster({ ctl, flags: ['--snapshot-count=20'] }, async (cluster) => {
      await cluster.bootstrap([old, old, old]);
      await cluster.ctl(['put', 'large', VALUE]);
      await underLoad(cluster, async (load) => {
        for (const [at, member] of cluster.members.entries()) {
          if (at === 0)
            await expect(startOn(member.dataDir)).rejects.toThrow('another process uses');
          await (at === 1 ? member.kill() : member.stop());
          member.program = tested;
          await cluster.restart(member);
          expect(member.log).not.toContain('damaged');
          await load.more(60);
        }
      });
      expect(await cluster.ctl(['get', 'large'])).toContain(VALUE);
    });
  },
);
