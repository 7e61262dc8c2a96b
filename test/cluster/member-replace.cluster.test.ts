// `etcdctl member replace` on processes, and beside Go's etcd, which cannot read its log entries.
// With TEST_ARCHIVE, the members and the command are the executable.

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { connect } from '../../src/index.ts';
import { commandOf } from '../support/shipped.ts';
import { until } from '../support/until.ts';
import { withCluster } from './support/cluster.ts';
import { Load } from './support/load.ts';
import type { Member } from './support/member.ts';
import { findPrograms } from './support/programs.ts';

const run = promisify(execFile);
const { tested, others, ctl } = await findPrograms();
const ours = { ...tested, command: commandOf('etcd') };
const go = must(others.at(-1), 'there is a reference etcd');
const LONG = { timeout: 300_000 };
const WRITES = 40;

function replace(at: Member, old: Member, learner: Member) {
  const [program, ...args] = commandOf('etcdctl');
  const flags = [`--endpoints=${at.endpoint}`, '--command-timeout=20s'];
  return run(program, [...args, 'member', 'replace', old.name, learner.name, ...flags]);
}

it('all members are replaced under load, and Go members can follow', LONG, async () => {
  await withCluster({ ctl }, async (cluster) => {
    await cluster.bootstrap([ours, ours, ours]);
    const { members } = cluster;
    const voters = () => members.filter((member) => cluster.isVoter(member));
    const load = new Load({ clients: 3, seed: 1, members: voters });
    await using client = connect(members.map(({ url }) => url));
    try {
      const lease = await client.lease(10);
      await client.put('leased', 'yes', { lease });
      load.start();
      const leader = await cluster.leader();
      for (const old of [leader, ...cluster.followersOf(leader)]) {
        const learner = await cluster.join(ours, true);
        await load.more(WRITES);
        await replace(old, old, learner);
        cluster.noteReplaced(old, learner);
        await until(`${old.name} exits`, () => !old.running);
        await client.syncEndpoints();
        await load.more(WRITES);
      }

      const joined = await cluster.join(go, true);
      await cluster.promote(joined);
      expect(await cluster.snapshotsTaken(joined)).toBeGreaterThan(0);
      // The first replacement has applied all three changes. As a Go leader, it must not send them.
      const migrated = must(members[0], 'there are members');
      await migrated.stop();
      await run(process.execPath, ['dist/etcdutl.js', 'migrate', '--to-etcd', migrated.dataDir]);
      migrated.program = go;
      await cluster.restart(migrated);
      await cluster.moveLeader(migrated);
      await cluster.promote(await cluster.join(go, true));
      await load.more(WRITES);

      console.log(await load.stop());
      for (const member of members) expect(await load.violations(member)).toEqual([]);
      expect(await client.get('leased')).toBe('yes');
      await cluster.agree();
    } finally {
      await load.close();
    }
  });
});

it('a replacement is refused by a Go member, and beside one', LONG, async () => {
  await withCluster({ ctl }, async (cluster) => {
    await cluster.bootstrap([ours, go]);
    const [own, other] = cluster.members as [Member, Member];
    const learner = await cluster.join(ours, true);
    await cluster.moveLeader(own);
    const before = await cluster.ctl(['member', 'list']);
    await expect(replace(own, own, learner)).rejects.toThrow(`(${other.name}) runs Go's etcd`);
    await expect(replace(other, own, learner)).rejects.toThrow('the server cannot replace members');
    expect(await cluster.ctl(['member', 'list'])).toBe(before);
    expect((await cluster.leader()).name).toBe(own.name);
  });
});
