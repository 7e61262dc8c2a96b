// Where the program names its release and storage format.
import { execFile } from 'node:child_process';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import manifest from '../../package.json' with { type: 'json' };
import { freePort } from '../support/ports.ts';
import { Program } from '../support/program.ts';

it("--version prints the package version and storage format after etcd's lines", async () => {
  const { stdout } = await promisify(execFile)(process.execPath, ['dist/etcd.js', '--version']);
  expect(stdout.split('\n')).toEqual([
    'etcd Version: 3.7.5',
    expect.stringMatching(/^Git SHA: /),
    expect.stringMatching(/^Go Version: /),
    expect.stringMatching(/^Go OS\/Arch: /),
    `etcd-node Version: ${manifest.version}`,
    'Storage Format: 3',
    '',
  ]);
});

it('the package version and storage format are in the first log line, but not in /version', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'etcd-version-'));
  const url = `http://127.0.0.1:${await freePort()}`;
  const env = {
    ETCD_DATA_DIR: directory,
    ETCD_LISTEN_CLIENT_URLS: url,
    ETCD_ADVERTISE_CLIENT_URLS: url,
    ETCD_LISTEN_PEER_URLS: `http://127.0.0.1:${await freePort()}`,
  };
  const member = new Program([process.execPath, 'dist/etcd.js'], { env });
  onTestFinished(async () => {
    await member.close();
    await rm(directory, { recursive: true });
  });
  await member.saw('successfully notified init daemon');
  const first = JSON.parse(member.log.split('\n')[0] ?? '');
  expect(first).toMatchObject({ 'etcd-node-version': manifest.version, 'etcd-version': '3.7.5' });
  const written = await readFile(join(directory, 'member/snap/db/FORMAT'), 'utf8');
  expect(first['storage-format']).toBe(Number(/\d+/.exec(written)?.[0]));
  const served = (await (await fetch(`${url}/version`)).json()) as object;
  expect(Object.keys(served)).toEqual(['etcdserver', 'etcdcluster', 'storage']);
  expect(served).toMatchObject({ etcdserver: '3.7.5' });
});
