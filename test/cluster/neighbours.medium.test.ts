// Two clusters come from one manifest, so their member names and tokens are the same. For a while,
// addresses of each lead to the other, as when DNS caches a reused IP. Expects a fresh build.
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { freeAddresses } from '../support/member-flags.ts';
import { gatewayPut } from '../support/post.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { startRelay } from '../support/relay.ts';
import { until } from '../support/until.ts';

/** A running cluster whose peer URLs are relays. */
async function deploy(size: number) {
  const addresses = await freeAddresses(size);
  const relays = await Promise.all(addresses.map(({ peerUrl }) => startRelay(peerUrl)));
  const relay = (i: number) => must(relays[i], 'each member has a relay');
  const cluster = ProcessCluster.of(
    addresses.map((address, i) => ({ ...address, advertisedPeerUrl: relay(i).url })),
    { flags: [`--ext-join=${addresses.map(({ url }) => url)}`, '--ext-join-may-found'] },
  );
  onTestFinished(async () => {
    for (const one of relays) one[Symbol.dispose]();
    await cluster.close();
  });
  await cluster.launchAll();
  return { relay, member: (i: number) => must(cluster.members[i], 'the cluster has this member') };
}

it('a member keeps running when another cluster dials it, mistaking it for a member of the same name', {
  timeout: 180_000,
}, async () => {
  const theirs = await deploy(3);
  await until('a write', async () => (await gatewayPut(theirs.member(0), 'theirs')).ok, 60_000);
  for (const size of [1, 3]) {
    const ours = await deploy(size);
    const member = ours.member(0);
    await member.stop();
    // One peer stays reachable, so that the member catches up and compares its data.
    if (size > 1) ours.relay(1).redirect(theirs.member(1).peerUrl);
    theirs.relay(0).redirect(member.peerUrl);
    member.spawn();
    // Each caller dials ten times a second, so this takes several of the member's checks.
    const refusals = () => member.log.split('request cluster ID mismatch').length;
    await until('many calls', async () => !member.running || refusals() > 100, 60_000);
    expect(member.running, member.tail()).toBe(true);
    theirs.relay(0).redirect(theirs.member(0).peerUrl);
    if (size > 1) ours.relay(1).redirect(ours.member(1).peerUrl);
    await member.stop();
    await member.start();
  }
  expect([0, 1, 2].map((i) => theirs.member(i).running)).toEqual([true, true, true]);
});
