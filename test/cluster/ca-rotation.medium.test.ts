// The steps of "Rotating a CA" in docs/operating/security.md, one member at a time, while clients write over
// new connections. The certificates have no key identifiers, so only the subject names the issuer.
import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { connect } from '../../src/index.ts';
import { Authority, type Certificate } from '../support/certificates.ts';
import { startEtcd } from '../support/kit.ts';
import { freePort } from '../support/ports.ts';

async function planMember(name: string) {
  const folder = mkdtempSync(join(tmpdir(), 'etcd-rotation-'));
  const [certFile, keyFile, caFile] = [
    join(folder, 'crt'),
    join(folder, 'key'),
    join(folder, 'ca'),
  ];
  const url = `https://127.0.0.1:${await freePort()}`;
  const peerUrl = `https://127.0.0.1:${await freePort()}`;
  return {
    name,
    url,
    peerUrl,
    trust: (bundle: string) => writeFileSync(caFile, bundle),
    renew({ cert, key }: Certificate) {
      writeFileSync(certFile, cert);
      writeFileSync(keyFile, key);
    },
    start: (initialCluster: string) =>
      startEtcd({
        ...{ name, initialCluster, dataDir: join(folder, 'data'), electionTimeout: 1000 },
        ...{ listenClientUrls: [url], advertiseClientUrls: [url] },
        ...{ listenPeerUrls: [peerUrl], initialAdvertisePeerUrls: [peerUrl] },
        ...{ certFile, keyFile, trustedCaFile: caFile },
        ...{ peerCertFile: certFile, peerKeyFile: keyFile, peerTrustedCaFile: caFile },
      }),
  };
}

it.each([
  ['another subject', 'next'],
  ['the same subject', 'etcd-ca'],
])(
  'a cluster keeps serving during the rotation to a CA with %s',
  { timeout: 120_000 },
  async (_, subject) => {
    const [old, next] = [new Authority('etcd-ca'), new Authority(subject)];
    const members = [await planMember('a'), await planMember('b'), await planMember('c')];
    const initialCluster = members.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join();
    for (const member of members) {
      member.trust(old.cert);
      member.renew(old.issue());
    }
    const running = await Promise.all(members.map(({ start }) => start(initialCluster)));
    onTestFinished(async () => void (await Promise.all(running.map((etcd) => etcd.close()))));

    let [ca, user] = [old.cert, old.issue()];
    const client = (url: string, { cert, key } = user, timeoutMs = 20_000) =>
      connect(url, { tls: { ca, cert, key }, timeoutMs });
    const written: string[] = [];
    /** Makes the change between writes to every member, none of which may fail. */
    async function underLoad(change: () => void): Promise<void> {
      const writers = members.map(async ({ url }, i) => {
        for (let n = 0; n < 2; n++) {
          await using connection = client(url);
          const key = `key/${written.length}/${i}`;
          await connection.put(key, '');
          written.push(key);
          if (i === 0 && n === 0) change();
        }
      });
      await Promise.all(writers);
    }
    /** Connections between members stay open, so only a restart tries the new files on them. */
    async function restart(i: number): Promise<void> {
      await running[i]?.close();
      running.splice(
        i,
        1,
        ...(await Promise.all(members.slice(i, i + 1).map(({ start }) => start(initialCluster)))),
      );
      for (const { url } of members) {
        await using connection = client(url);
        expect(await connection.count({ prefix: 'key/' })).toBe(written.length);
      }
    }

    for (const member of members) await underLoad(() => member.trust(old.cert + next.cert));
    ca = old.cert + next.cert;
    for (const [i, member] of members.entries()) {
      await underLoad(() => member.renew(next.issue()));
      await restart(i);
    }
    await underLoad(() => {
      user = next.issue();
    });
    for (const member of members) await underLoad(() => member.trust(next.cert));
    ca = next.cert;
    await restart(0);

    await using outdated = client(members[0]?.url ?? '', old.issue(), 300);
    await expect(outdated.get('key')).rejects.toThrow();
  },
);
