// Our etcdctl and Go's against a server that takes 3 s to accept each connection.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { expect, it } from 'vitest';
import { referenceProgram } from '../support/go-programs.mjs';
import { startEtcd } from '../support/kit.ts';
import { childEnv } from '../support/program.ts';
import { startRelay } from '../support/relay.ts';

const OURS = [process.execPath, fileURLToPath(new URL('../../dist/etcdctl.js', import.meta.url))];
const GO = [await referenceProgram('etcdctl')];

it("--dial-timeout and --command-timeout cover the same steps as in Go's etcdctl", async () => {
  await using etcd = await startEtcd();
  const lease = (await etcd.client.rpc.leaseGrant({ ttl: 600 })).id.toString(16);
  await etcd.client.compact((await etcd.client.put('a', '')).revision);
  using relay = await startRelay(etcd.clientUrls[0] ?? '', 3000);
  const endpoint = `--endpoints=${new URL(relay.url).host}`;
  const outcomes = {
    '--command-timeout=60s get a': 0,
    '--dial-timeout=1s --command-timeout=60s get a': 0,
    '--dial-timeout=60s --command-timeout=1s get a': 1,
    '--dial-timeout=1s --command-timeout=60s --user=u:p get a': 2,
    '--dial-timeout=60s --command-timeout=1s watch --rev=1 a': 'compacted',
    [`--dial-timeout=60s --command-timeout=1s lease keep-alive --once ${lease}`]: 0,
  };
  const run = async ([program = '', ...before]: readonly string[]) => {
    const runs = Object.keys(outcomes).map(async (line) => {
      const args = [...before, endpoint, ...line.split(' ')];
      const child = spawn(program, args, { env: childEnv(), timeout: 120_000 });
      const [err, [code]] = await Promise.all([text(child.stderr), once(child, 'close')]);
      return [line, /compacted/.exec(err)?.[0] ?? code];
    });
    return Object.fromEntries(await Promise.all(runs));
  };
  expect(await Promise.all([run(GO), run(OURS)])).toEqual([outcomes, outcomes]);
});
