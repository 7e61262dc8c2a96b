// The comparison of data raises no false alarm while members restart under writes and compactions.
// A restart counts only once a quorum has confirmed it. RESTARTS sets their number for each cluster.

import { setTimeout as pause } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { Prng } from '../compat/random.ts';
import { builtRelease, PREVIOUS_RELEASE } from '../support/releases.mjs';
import { headerOf } from './support/api.ts';
import { withCluster } from './support/cluster.ts';
import type { Member } from './support/member.ts';
import { findPrograms } from './support/programs.ts';

const RESTARTS = Number(process.env['RESTARTS'] ?? 20);
const { tested, others, ctl } = await findPrograms();
const released = {
  ...tested,
  label: `etcd-node ${PREVIOUS_RELEASE}`,
  command: [process.execPath, `${await builtRelease(PREVIOUS_RELEASE)}/dist/etcd.js`],
};

interface Load {
  writes: number;
  compactions: number;
}

/** Writes 40 keys, sometimes deletes all, and compacts at or near the head, often at a tombstone. */
async function churn(members: readonly Member[], prng: Prng, done: Load, signal: AbortSignal) {
  for (; !signal.aborted; await pause(2)) {
    const { api } = must(members[prng.below(members.length)], 'a member');
    const key = Buffer.from(`k${prng.below(40)}`);
    const target =
      prng.below(20) > 0 ? { key } : { key: Buffer.from('k'), range_end: Buffer.from('l') };
    const reply = await (prng.below(3) > 0
      ? api.call('KV/Put', { key, value: Buffer.alloc(prng.below(2000), done.writes) })
      : api.call('KV/DeleteRange', target));
    if (!reply.ok) continue;
    done.writes++;
    if (prng.below(50) > 0) continue;
    const revision = `${Math.max(1, headerOf(reply.message).revision - prng.below(3))}`;
    if ((await api.call('KV/Compact', { revision })).ok) done.compactions++;
  }
}

it.each([tested, released, ...others])(
  'restarts under load beside $label cause no false report of different data',
  { timeout: RESTARTS * 30_000 },
  (peers) =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([peers, peers, tested]);
      const [one, two, member] = cluster.members as [Member, Member, Member];
      const prng = new Prng(Number(process.env['SEED'] ?? 1));
      const ended = new AbortController();
      const done: Load = { writes: 0, compactions: 0 };
      const load = churn(cluster.members, prng, done, ended.signal);
      try {
        for (let i = 0; i < RESTARTS; i++) {
          // Restarts can outrun the load, whose one call may wait for seconds.
          await expect.poll(() => done.compactions, { timeout: 60_000 }).toBeGreaterThan(i / 2);
          await (i % 2 === 0 ? member.kill() : member.stop());
          const restarted = i % 10 === 9 ? [member, prng.below(2) === 0 ? one : two] : [member];
          await restarted[1]?.stop();
          await Promise.all(restarted.map((each) => cluster.restart(each)));
          await expect
            .poll(() => member.log, { timeout: 60_000 })
            .toContain('same keys as a quorum');
          for (const { log } of cluster.members) {
            expect(log).not.toMatch(/different data|not its cluster's|has run before|panic/);
          }
        }
      } finally {
        ended.abort();
        await load;
      }
      const { writes, compactions } = done;
      console.info(
        `${peers.label}: ${RESTARTS} restarts, ${writes} writes, ${compactions} compactions`,
      );
      expect(compactions).toBeGreaterThan(RESTARTS / 4);
      expect(await cluster.ctl(['alarm', 'list'])).toBe('');
    }),
);
