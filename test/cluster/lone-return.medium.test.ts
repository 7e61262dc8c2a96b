// What docs/operating/recovery.md says of the first member to return after a power cut. Expects a fresh build.
import { expect, it } from 'vitest';
import { etcdctl } from '../../src/cli/etcdctl/program.ts';
import { runCommand } from '../support/command.ts';
import { freeAddresses } from '../support/member-flags.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import type { Server } from '../support/server.ts';

const PATIENT = { timeout: 60_000 };

it(
  'a member that restarts without a quorum leaves /health pending, and etcdctl says why',
  PATIENT,
  async () => {
    await using cluster = await ProcessCluster.of(await freeAddresses(2)).start();
    const [first, second] = cluster.members as [Server, Server];
    const health = async () => (await fetch(`${first.url}/health`)).text();
    await second.kill();
    await cluster.noLeader();
    expect(await health()).toContain('RAFT NO LEADER');

    await first.kill();
    first.spawn();
    await expect.poll(() => first.log, PATIENT).toContain('now serving peer');
    const held = health().catch(String);
    const [waiting, down] = await Promise.all(
      [first, second].map(({ url }) =>
        runCommand(etcdctl, ['endpoint', 'status', `--endpoints=${url}`]),
      ),
    );
    expect(waiting?.stderr).toMatch(/^Hint: .*until it has a quorum/m);
    expect(down?.stderr).toMatch(/^Hint: .*Check that the member is running/m);
    expect((await fetch(`${first.peerUrl}/version`)).ok).toBe(true);
    await expect.poll(() => first.log, PATIENT).toContain('member cannot serve requests');
    expect(await Promise.race([held, 'held'])).toBe('held');

    second.spawn();
    expect(await held).toContain('"health"');
  },
);
