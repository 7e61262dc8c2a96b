import { once } from 'node:events';
import { connect } from 'node:net';
import { networkInterfaces } from 'node:os';
import { expect, it, onTestFinished, vi } from 'vitest';
import { listen } from './listener.ts';

// A laptop's hosts file lists ::1 for localhost too.
vi.mock('../../platform/name-config.ts', () => ({
  systemNameConfig: () => ({ hosts: { addresses: () => ['::1', '127.0.0.1'] } }),
}));

const local = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? []);
const loopbacks = ['127.0.0.1', '::1'].filter((one) =>
  local.some(({ address }) => address === one),
);

it.each([
  ['localhost', ['127.0.0.1']],
  ['0.0.0.0', loopbacks],
  ['[::]', loopbacks],
])(
  'a listener on %s accepts loopback connections on the same IP versions as in Go',
  async (host, addresses) => {
    const listener = await listen(`http://${host}:0`);
    onTestFinished(() => listener.close());
    const { hostname, port } = new URL(listener.url);
    expect(hostname).toBe(host);
    for (const address of addresses) {
      const socket = connect(Number(port), address);
      await once(socket, 'connect');
      expect(socket.remoteAddress).toBe(address);
      socket.destroy();
    }
    await expect(listen(listener.url)).rejects.toThrow(`${port}: bind: address already in use`);
  },
);
