// Go's etcd and earlier releases restore the v3 keys of a backup that also holds v2 data.
import { execFileSync } from 'node:child_process';
import { readFile, writeFile } from 'node:fs/promises';
import { expect, it, onTestFinished } from 'vitest';
import { connect } from '../../src/index.ts';
import { newPath, utl } from '../cli/etcdutl/support.ts';
import { tool } from '../storage/member.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { startEtcd } from '../support/kit.ts';
import { builtRelease, PREVIOUS_RELEASE } from '../support/releases.mjs';
import { testServer } from '../support/test-server.ts';
import { v2 } from '../support/v2.ts';

async function backup(): Promise<string> {
  const file = newPath('backup.db');
  await using etcd = await startEtcd({ enableV2: true });
  await v2(etcd.clientUrls.join(), 'PUT /keys/two?value=only-in-v2');
  await etcd.client.put('three', '3');
  await writeFile(file, etcd.client.maintenance.snapshot());
  expect(await readFile(file, 'latin1')).toContain('only-in-v2');
  return file;
}

async function expectOnlyV3(dataDir: string): Promise<void> {
  await using etcd = await startEtcd({ enableV2: true, dataDir });
  expect(await etcd.dump()).toEqual({ three: '3' });
  expect((await v2(etcd.clientUrls.join(), 'GET /keys/two')).status).toBe(404);
}

it("Go's etcd serves a backup with v2 data, and its snapshots do not revive the v2 keys", async () => {
  const [file, dataDir, later, again] = [await backup(), newPath(), newPath(), newPath()];
  const etcdutl = await referenceProgram('etcdutl');
  const go = (...args: string[]) => String(execFileSync(etcdutl, args, { stdio: 'pipe' }));
  expect(go('snapshot', 'status', file)).toBe((await utl('snapshot', 'status', file)).stdout);
  go('snapshot', 'restore', file, '--data-dir', dataDir);
  const server = await testServer({ command: [await referenceProgram('etcd')], dataDir });
  await server.start();
  const client = connect([server.url]);
  onTestFinished(() => client.close());
  expect(await client.get('three')).toBe('3');
  await writeFile(later, client.maintenance.snapshot());
  const { stderr } = await utl('snapshot', 'restore', later, '--data-dir', again);
  expect(stderr).toContain('skipped outdated v2 data');
  await expectOnlyV3(again);
});

it('the previous release restores a backup with its v2 data', async () => {
  const dataDir = newPath();
  const args = ['snapshot', 'restore', await backup(), '--data-dir', dataDir];
  await tool('etcdutl', args, await builtRelease(PREVIOUS_RELEASE));
  await using etcd = await startEtcd({ enableV2: true, dataDir });
  expect(await etcd.dump()).toEqual({ three: '3' });
  const { text } = await v2(etcd.clientUrls.join(), 'GET /keys/two');
  expect(JSON.parse(text)).toMatchObject({ node: { value: 'only-in-v2' } });
});
