import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { expect, it } from 'vitest';
import { groupCalling } from './socket-owner.ts';

const hasLsof = spawnSync('lsof', ['-v']).error === undefined;

it.for(['linux', 'darwin'] as const)('finds the caller as on %s', async (platform, { skip }) => {
  skip(platform === 'linux' ? process.platform !== 'linux' : !hasLsof);
  await using server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const call = async (): Promise<[group: number, accepted: Socket]> => {
    // The caller is a child of its group's leader, as when a script starts etcd.
    const script = `(exec 3<>/dev/tcp/127.0.0.1/${port}; read -u 3); exit`;
    const { pid } = spawn('bash', ['-c', script], { detached: true, stdio: 'ignore' });
    const [accepted] = await once(server, 'connection');
    return [Number(pid), accepted];
  };
  const [[first, a], [second, b]] = [await call(), await call()];
  const found = [
    await groupCalling(a, [first, second], platform),
    await groupCalling(b, [first, second], platform),
    await groupCalling(a, [second], platform),
  ];
  for (const socket of [a, b]) socket.destroy();
  expect(found).toEqual([first, second, undefined]);
});
