/** `--force-new-cluster` that stays in a member's settings. */

import { describe, expect, it } from 'vitest';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { checkServing } from './checks.ts';
import { running } from './compared.ts';
import { recoverQuorum } from './procedures.ts';
import type { Site } from './site.ts';

const IGNORED = 'ignoring --force-new-cluster';

function startForced(site: Site, machine: Machine): void {
  machine.forcesNewCluster = true;
  site.start(machine);
}

const memberCount = ({ running }: Machine) => running?.replica.view().members.list().length;

async function recovered() {
  const cluster = await running();
  await recoverQuorum(cluster.site, cluster.a, false);
  await checkServing(cluster.site, cluster.site.members);
  return cluster;
}

describe('after a recovered cluster has grown again, the setting', () => {
  it('does not discard what the others wrote while the survivor was down', async () => {
    const { site, a, b, c } = await recovered();
    await site.stop(a);
    await site.until(3000);
    await site.write(b, 20);
    expect(site.acknowledged.size).toBe(40);
    startForced(site, a);
    await checkServing(site, [a, b, c]);
    expect(site.warnedOf(IGNORED)).toEqual([a]);
  });

  it('removes nobody if the survivor starts first after a power cut', async () => {
    const { site, a, b, c } = await recovered();
    await site.stop(a, b, c);
    startForced(site, a);
    await site.until(20_000);
    expect(site.accepts(a)).toBe(false);
    site.start(b);
    site.start(c);
    await checkServing(site, [a, b, c]);
  });

  it('recovers again once the file that the log names is deleted', async () => {
    const { site, a, b, c } = await recovered();
    await site.stop(a, b, c);
    startForced(site, a);
    await site.until(3000);
    expect(site.warnedOf('delete member/forced')).toEqual([a]);
    await site.stop(a);
    await a.disk.lose('data/member/forced');
    startForced(site, a);
    await checkServing(site, [a]);
    expect(memberCount(a)).toBe(1);
  });
});

it('a survivor can repeat it, also after a voter was added with a wrong address', async () => {
  const { site, a, b, c } = await running();
  await site.stop(a, b, c);
  for (let round = 0; round < 3; round++) {
    startForced(site, a);
    await checkServing(site, [a]);
    const request = { peerUrls: [`http://nowhere-${round}:2380`], isLearner: false };
    await site.call(a, ({ served }) => served.services.cluster.memberAdd(request));
    expect(memberCount(a)).toBe(2);
    await site.stop(a);
  }
  expect(site.warnedOf(IGNORED)).toEqual([]);
});
