// What a member advises when it has no leader. Expects a fresh build.
import { expect, it } from 'vitest';
import { Authority } from '../support/certificates.ts';
import { freeAddresses } from '../support/member-flags.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import type { Server } from '../support/server.ts';

const EXPIRED = [-400, -35] as const;
const VALID = [-1, 10] as const;

/** Returns the warning of a member whose only peer has the certificate `peers`, or is down. */
async function warningOf(own: readonly [number, number], peers: readonly [number, number] | null) {
  const ca = new Authority();
  const members = (await freeAddresses(2)).map((address, at) => {
    const { certFile, keyFile } = ca.issue({ validDays: at === 0 ? own : (peers ?? VALID) });
    const flags = [
      `--peer-cert-file=${certFile}`,
      `--peer-key-file=${keyFile}`,
      `--peer-trusted-ca-file=${ca.certFile}`,
      '--peer-client-cert-auth',
      '--heartbeat-interval=30',
      '--election-timeout=300',
    ];
    return { ...address, peerUrl: address.peerUrl.replace('http:', 'https:'), flags };
  });
  await using cluster = ProcessCluster.of(members);
  const [first, second] = cluster.members as [Server, Server];
  if (peers !== null) await second.spawn().saw('now serving peer');
  await first.spawn().saw('"advice"');
  return first.log.split('\n').find((line) => line.includes('member cannot serve requests'));
}

it.each([
  ['both certificates have', EXPIRED, EXPIRED],
  ["only its peer's certificate has", VALID, EXPIRED],
  ['only its own certificate has', EXPIRED, VALID],
])('a member advises to renew the certificates if %s expired', async (_, own, peers) => {
  const warning = await warningOf(own, peers);
  expect(warning).toMatch(/"certificate-errors":.*Renew or replace the peer certificates/);
  expect(warning).not.toMatch(/members that are down|force-new-cluster/);
});

it('a member advises to start a peer that is down', async () => {
  expect(await warningOf(VALID, null)).toContain('members that are down');
});
