import { expect, it, onTestFinished, vi } from 'vitest';
import { startEtcd } from '../../test/support/kit.ts';
import { systemClock } from '../platform/clock.ts';
import { nameLookup } from '../platform/name-lookup.ts';
import { PeerClient } from './client.ts';
import { Dialer } from './dialer.ts';

it.each(['', '127.0.0.1'])(
  'the peer dialer resolves host names with the custom DNS resolver (local address: %j)',
  async (localAddress) => {
    await using etcd = await startEtcd();
    const addresses = vi.spyOn(nameLookup, 'addresses');
    const client = new PeerClient({ clock: systemClock, dialer: new Dialer({ localAddress }) });
    onTestFinished(() => {
      addresses.mockRestore();
      client.close();
    });
    const { port } = new URL(etcd.peerUrls[0] ?? '');
    expect(await client.version(`http://localhost:${port}`, 20_000)).toHaveProperty('server');
    expect(addresses).toHaveBeenCalledWith('localhost');
  },
);
