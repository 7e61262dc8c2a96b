// Follows "Moving peers to TLS" of docs/operating/security.md. Expects a fresh build.
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { Authority } from '../support/certificates.ts';
import { OUR_CTL } from '../support/ctl-bytes.ts';
import { freeAddresses, freeUrl } from '../support/member-flags.ts';
import { mustPost } from '../support/post.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import type { Server } from '../support/server.ts';

/** The refusal does not apply to listeners on loopback. */
const listenOn = (...urls: string[]): string =>
  `--listen-peer-urls=${urls.join().replaceAll('127.0.0.1', '0.0.0.0')}`;

it('a cluster moves its peers to TLS in the order that the refusal gives', async () => {
  const ca = new Authority();
  const { certFile, keyFile } = ca.issue();
  const caFile = `--peer-trusted-ca-file=${ca.certFile}`;
  const files = [`--peer-cert-file=${certFile}`, `--peer-key-file=${keyFile}`, caFile];
  const addresses = await freeAddresses(3);
  await using cluster = ProcessCluster.of(
    addresses.map((address) => ({ ...address, flags: [listenOn(address.peerUrl)] })),
  );
  const { members } = await cluster.start();
  const moves = await Promise.all(
    members.map(async (member) => ({ member, secureUrl: await freeUrl('https') })),
  );

  let writes = 0;
  async function expectAllToServe(): Promise<void> {
    for (const member of members) {
      await mustPost(member, 'kv/put', { key: btoa(`k${writes++}`) });
      const all = { key: btoa('k'), range_end: btoa('l'), count_only: true };
      expect(await mustPost(member, 'kv/range', all)).toMatchObject({ count: `${writes}` });
    }
  }
  async function restart(member: Server, flags: readonly string[]): Promise<void> {
    await member.stop();
    await member.start(flags);
    await expectAllToServe();
  }

  const [first] = members as [Server];
  await first.stop();
  for (const flags of [[caFile], [...files, '--peer-client-cert-auth']]) {
    expect((await first.spawn(flags).end()).code).toBe(1);
    expect(first.log).toMatch(
      /cannot protect http:.*add an https URL on another port.*member update.*remove the http URL/,
    );
  }
  await first.start();

  for (const { member, secureUrl } of moves) {
    await restart(member, [...files, listenOn(member.peerUrl, secureUrl)]);
  }
  for (const { member, secureUrl } of moves) {
    const { header } = await mustPost(member, 'maintenance/status');
    const id = BigInt(header.member_id).toString(16);
    const [node = '', ...ctl] = [...OUR_CTL, `--endpoints=${member.url}`];
    await promisify(execFile)(node, [...ctl, 'member', 'update', id, `--peer-urls=${secureUrl}`]);
    await expectAllToServe();
  }
  const initialCluster = moves.map(({ member, secureUrl }) => `${member.name}=${secureUrl}`);
  for (const { member, secureUrl } of moves) {
    await restart(member, [
      ...[...files, listenOn(secureUrl), '--peer-client-cert-auth'],
      ...[`--initial-advertise-peer-urls=${secureUrl}`, `--initial-cluster=${initialCluster}`],
    ]);
  }

  const listed = await mustPost(first, 'cluster/member/list');
  expect(listed.members.flatMap(({ peerURLs }: { peerURLs: string[] }) => peerURLs).sort()).toEqual(
    moves.map(({ secureUrl }) => secureUrl).sort(),
  );
  for (const { peerUrl } of members) {
    await expect(fetch(`${peerUrl}/version`)).rejects.toMatchObject({
      cause: { code: 'ECONNREFUSED' },
    });
  }
});
