import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { networkInterfaces } from 'node:os';
import { expect, it, onTestFinished } from 'vitest';
import { endpointsOf, readTcpQueues } from './tcp-queues.ts';

const hasIpv6 = Object.values(networkInterfaces()).some((all) =>
  all?.some(({ address }) => address === '::1'),
);
const CASES = [['127.0.0.1', '127.0.0.1']];
if (hasIpv6) CASES.push(['::1', '::1'], ['::ffff:127.0.0.1', '127.0.0.1']);

it.runIf(process.platform === 'linux').each(CASES)(
  'finds what a listener on %s has queued for a client that does not read',
  async (listened, host) => {
    const server = createServer().listen(0, listened);
    onTestFinished(() => void server.close());
    await once(server, 'listening');
    const client = connect((server.address() as AddressInfo).port, host);
    onTestFinished(() => void client.destroy());
    const [socket] = (await once(server, 'connection')) as [Socket];
    const [local, remote] = endpointsOf(socket.on('error', () => {}));
    const queued = async () => (await readTcpQueues()).get(local)?.get(remote) ?? 0;
    expect(await queued()).toBe(0);
    socket.write(Buffer.alloc(8e6));
    await expect.poll(queued).toBeGreaterThan(100_000);
    client.resume();
    await expect.poll(queued, { timeout: 10_000 }).toBe(0);
  },
);
