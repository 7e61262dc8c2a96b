// Damage to the records of authentication never opens the salvaged store.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { connect, type EtcdClient } from '../../../src/index.ts';
import { Authority } from '../../support/certificates.ts';
import { filesIn } from '../../support/damage.ts';
import { startEtcd } from '../../support/kit.ts';
import { DB, newPath, utl } from './support.ts';

/** Salvages a store whose record with `text` is damaged, and whose WAL cannot replace it. */
async function salvagedAfter(work: (client: EtcdClient) => Promise<unknown>, text: string) {
  const [source, damaged, snapshot, dataDir] = [newPath(), newPath(), newPath(), newPath()];
  const etcd = await startEtcd({ dataDir: source, seed: { key: 'secret' }, bcryptCost: 4 });
  await work(etcd.client).finally(() => etcd.close());
  await utl('snapshot', 'restore', source, '--data-dir', damaged);
  await (await startEtcd({ dataDir: damaged })).close();
  for (const [name, bytes] of filesIn(join(damaged, DB))) {
    const at = name.endsWith('.ldb') ? bytes.indexOf(text) : -1;
    if (at >= 0) writeFileSync(join(damaged, DB, name), bytes.fill('?', at, at + text.length));
  }
  const { stdout: report } = await utl('salvage', damaged, snapshot, '--keep-uncertain');
  expect((await utl('snapshot', 'restore', snapshot, '--data-dir', dataDir)).code).toBe(0);
  return { report, dataDir };
}

async function enableAuth({ rpc }: EtcdClient): Promise<void> {
  await rpc.userAdd({ name: 'root', password: 'old' });
  await rpc.userGrantRole({ user: 'root', role: 'root' });
  await rpc.authEnable({});
}

it('a lost root is recreated, and only the certificate that the report names can set its password', async () => {
  const { report, dataDir } = await salvagedAfter(enableAuth, '$04$');
  expect(report).toMatch(/^lost: auth "root password": .*"Resetting the root password"/m);
  const ca = new Authority();
  const { cert, key, certFile, keyFile } = ca.issue({ commonName: 'root' });
  await using etcd = await startEtcd({
    dataDir,
    listenClientUrls: ['http://127.0.0.1:0', 'https://127.0.0.1:0'],
    ...{ certFile, keyFile, trustedCaFile: ca.certFile, clientCertAuth: true },
  });
  const [plain = '', secure = ''] = etcd.clientUrls;
  await using stranger = connect(plain);
  await expect(stranger.get('key')).rejects.toThrow('user name is empty');
  for (const password of ['', '!', 'old']) {
    await expect(stranger.rpc.authenticate({ name: 'root', password })).rejects.toThrow(
      'authentication failed',
    );
  }
  await using rescuer = connect(secure, { tls: { ca: ca.cert, cert, key } });
  await rescuer.rpc.userChangePassword({ name: 'root', password: 'new' });
  await using root = connect(plain, { username: 'root', password: 'new' });
  expect(await root.get('key')).toBe('secret');
});

it('authentication stays on if the record that turns it on is lost', async () => {
  const { report, dataDir } = await salvagedAfter(enableAuth, 'authEnabled');
  expect(report).toContain('authentication is on in the snapshot');
  await using etcd = await startEtcd({ dataDir });
  await expect(etcd.client.get('key')).rejects.toThrow('user name is empty');
  await using root = connect(etcd.clientUrls, { username: 'root', password: 'old' });
  expect(await root.get('key')).toBe('secret');
});

it('authentication stays off in a store that never had a user', async () => {
  const { report, dataDir } = await salvagedAfter(async () => undefined, 'authRevision');
  expect(report).toContain('authentication is off in the snapshot');
  await using etcd = await startEtcd({ dataDir });
  expect(await etcd.client.get('key')).toBe('secret');
});
