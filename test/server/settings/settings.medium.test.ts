// Checks the settings that need a process, real waiting or too much work for the unit suite.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { mustPost } from '../../support/post.ts';
import { testServer } from '../../support/test-server.ts';
import { checkEffect } from './entry.ts';
import { newDirectory } from './members.ts';
import { entriesOf } from './table.ts';

it.each(entriesOf('medium effect'))('--%s takes effect', checkEffect);

it.concurrent.each(entriesOf('real-time effect'))('--%s takes effect', checkEffect);

it('--config-file takes the place of the other flags', async () => {
  const server = await testServer({ name: 'from-flag' });
  const file = join(newDirectory(), 'etcd.json');
  const settings = {
    name: 'from-file',
    'data-dir': server.dataDir,
    'listen-client-urls': server.url,
    'advertise-client-urls': server.url,
    'listen-peer-urls': server.peerUrl,
    'initial-advertise-peer-urls': server.peerUrl,
    'enable-grpc-gateway': true,
  };
  writeFileSync(file, JSON.stringify(settings));
  await server.start([`--config-file=${file}`]);
  const { members } = await mustPost(server, 'cluster/member/list');
  expect(members).toMatchObject([{ name: 'from-file' }]);
});
