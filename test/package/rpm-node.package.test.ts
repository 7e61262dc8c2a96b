// Which nodejs packages satisfy the RPM, judged by rpm with empty packages and an empty database.
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { run } from './installation.ts';

const root = await mkdtemp(join(tmpdir(), 'etcd-rpm-'));
const database = ['--dbpath', join(root, 'database')];
afterAll(() => rm(root, { recursive: true }));

async function build(name: string, version: string, tags: string): Promise<string> {
  const rest = 'Release: 1\nSummary: -\nLicense: MIT\nBuildArch: noarch\n%description\n%files\n';
  await writeFile(join(root, 'spec'), `Name: ${name}\nVersion: ${version}\n${tags}\n${rest}`);
  await run(['rpmbuild', '-bb', '--define', `_topdir ${root}`, ...database, 'spec'], root);
  return join(root, `RPMS/noarch/${name}-${version}-1.noarch.rpm`);
}

it.each(['', 'Epoch: 1', 'Epoch: 2'])('needs Node 20.19 from a package with "%s"', async (tag) => {
  const spec = await readFile('packaging/etcd.spec', 'utf8');
  const etcd = await build('etcd', '1', spec.match(/^Requires:.*/gm)?.join('\n') ?? '');
  const installWith = async (version: string) =>
    run(['rpm', ...database, '--install', '--test', etcd, await build('nodejs', version, tag)]);
  for (const version of ['20.19.0', '22.20.0', '26.0.0']) await installWith(version);
  for (const version of ['16.20.2', '20.18.3']) {
    await expect(installWith(version)).rejects.toThrow('is needed by etcd');
  }
});
