// Checks `salvage`, and the snapshot commands that etcdctl had up to 3.5, against Go's tools.
import { execFile } from 'node:child_process';
import { rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { etcdctl } from '../../src/cli/etcdctl/program.ts';
import { connect } from '../../src/index.ts';
import { stateOfMember } from '../cli/etcdutl/salvaged.ts';
import { DB, newDirectory, utl } from '../cli/etcdutl/support.ts';
import { runCommand } from '../support/command.ts';
import { flipBit, largeValue } from '../support/damage.ts';
import { startEtcd } from '../support/kit.ts';
import { childEnv } from '../support/program.ts';
import { MEMBER_FLAGS, Server } from '../support/server.ts';
import { findBinaries } from './binaries.ts';

const exec = promisify(execFile);
const { restorers, ctls } = await findBinaries();
const older = ctls.find(({ version }) => version.startsWith('3.4.'));
const VALUE = largeValue();

async function backup() {
  const path = join(newDirectory(), 'backup.db');
  onTestFinished(() => rmSync(dirname(path), { recursive: true }));
  const etcd = await startEtcd();
  await etcd.client.put('lost', VALUE);
  await etcd.client.put('leased', '1', { lease: await etcd.client.lease(1000) });
  await etcd.client.rpc.roleAdd({ name: 'reader' });
  await runCommand(etcdctl, ['--endpoints', etcd.clientUrls.join(), 'snapshot', 'save', path]);
  return { path, state: await stateOfMember(etcd.client).finally(() => etcd.close()) };
}

it.runIf(older !== undefined)(
  'etcdctl snapshot status prints the same as etcdctl 3.4',
  async () => {
    const { path } = await backup();
    for (const format of ['simple', 'json', 'fields']) {
      const words = ['snapshot', 'status', path, '-w', format];
      const { stdout } = await exec(older?.path ?? '', words, { env: childEnv() });
      expect(await runCommand(etcdctl, words)).toEqual({ code: 0, stdout, stderr: '' });
    }
  },
);

const reference = restorers.find(({ path }) => path.endsWith('etcdutl'));

it.runIf(reference !== undefined)("Go's etcd serves a salvaged snapshot", async () => {
  const { path, state } = await backup();
  const [dataDir, output] = [join(dirname(path), 'data'), join(dirname(path), 'salvaged.db')];
  await utl('snapshot', 'restore', path, '--data-dir', dataDir);
  flipBit(join(dataDir, DB), VALUE);
  expect((await utl('salvage', dataDir, output)).code).toBe(3);
  const server = await Server.start({
    label: 'etcd',
    command: [reference?.server ?? ''],
    prepare: async (target) => {
      const words = ['snapshot', 'restore', output, ...MEMBER_FLAGS, `--data-dir=${target}`];
      await exec(reference?.path ?? '', words, { env: childEnv() });
    },
  });
  onTestFinished(() => server.close());
  const client = connect([server.endpoint]);
  const keys = new Map([...state.keys].filter(([key]) => key !== 'lost'));
  expect(await stateOfMember(client).finally(() => client.close())).toEqual({ ...state, keys });
});
