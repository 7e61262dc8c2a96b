// The harness must report failure: each test plants a fault in a real process. Expects a build.
import { existsSync } from 'node:fs';
import { expect, it } from 'vitest';
import { withCluster } from '../cluster/support/cluster.ts';
import { freeAddresses } from './member-flags.ts';
import { ProcessCluster } from './process-cluster.ts';
import { Program } from './program.ts';
import { Server, THIS_BUILD } from './server.ts';
import { testServer } from './test-server.ts';

const LINE = '{"level":"error","msg":"unexpected error","where":"planted"}';
const FAILURE = /^1 unexpected errors:\n.*planted/;
const HOOK = `--import=data:text/javascript,console.error('${LINE}')`;
const PLANTED = THIS_BUILD.toSpliced(1, 0, HOOK);

it('closing a test server throws if it logged an unexpected error, even before a restart', async () => {
  const server = await Server.start({ command: PLANTED });
  try {
    await server.kill();
    await server.spawn([], THIS_BUILD).ready();
  } finally {
    await expect(server.close()).rejects.toThrow(FAILURE);
  }
});

it('closing a test cluster throws if a member logged an unexpected error, and cleans up all members', async () => {
  const addresses = await freeAddresses(2);
  const members = addresses.map((one, i) => ({ ...one, command: i ? PLANTED : THIS_BUILD }));
  const cluster = await ProcessCluster.of(members).start();
  await expect(cluster.close()).rejects.toThrow(FAILURE);
  expect(cluster.members.filter(({ running, dataDir }) => running || existsSync(dataDir))).toEqual(
    [],
  );
});

it.runIf(process.platform === 'linux')(
  'withCluster() rejects if a member logs an unexpected error',
  async () => {
    const program = { label: 'planted', command: PLANTED, version: '' };
    const run = withCluster({ ctl: '' }, (cluster) => cluster.bootstrap([program]));
    await expect(run).rejects.toThrow(FAILURE);
  },
);

it.each([
  ['in the console format', "console.error('error\\tunexpected error\\tplanted')"],
  ['on stdout', `console.log('${LINE}')`],
  ['in an unterminated last line', `process.stderr.write('${LINE}')`],
  ['before the retained part of the log', `console.error('${LINE}' + '\\n-'.repeat(2 ** 20))`],
])('closing a test process throws if it logged an unexpected error %s', async (_, script) => {
  const program = new Program([process.execPath, '--eval', script]);
  await program.end();
  await expect(program.close()).rejects.toThrow(FAILURE);
});

it('start() and kill() of a test server reject if its process exits at startup', async () => {
  const server = await testServer({ flags: ['--heartbeat-interval=0'] });
  await expect(server.start()).rejects.toThrow(/is not ready.*--heartbeat-interval must be/s);
  await expect(server.kill()).rejects.toThrow('is not running');
});
