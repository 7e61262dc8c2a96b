import { rmSync } from 'node:fs';
import { dirname } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { Authority } from '../../../test/support/certificates.ts';
import { PROXIED_HOST, startHttpProxy } from '../../../test/support/http-proxy.ts';
import { startEtcd } from '../../../test/support/kit.ts';
import { startProxy } from '../../../test/support/proxies.ts';
import { connect, type EtcdOptions } from '../../index.ts';
import { nameLookup } from '../../platform/name-lookup.ts';
import type { Endpoint } from './addresses.ts';

const records = vi.hoisted((): Endpoint[] => []);
vi.mock('../commands/srv.ts', () => ({ recordsOfDomain: async () => records }));

/** Starts a member whose key `id` tells it apart, and lists it in the SRV records. */
async function publish(id: string, priority: number, options: EtcdOptions = {}): Promise<void> {
  const etcd = await startEtcd({ ...options, seed: { id } });
  records.push({ url: etcd.clientUrls[0] ?? '', priority });
  onTestFinished(async () => {
    records.length = 0;
    await etcd.close();
  });
}

const DISCOVERY = ['--discovery-srv=etcd.test', '--endpoints='];

it('the proxy prefers the SRV record with the lowest priority', async () => {
  await publish('second', 2);
  await publish('first', 1);
  await using gateway = await startProxy('gateway', ...DISCOVERY, '--insecure-discovery');
  for (let i = 0; i < 2; i++) {
    await using client = connect(gateway.url);
    expect(await client.get('id')).toBe('first');
  }
});

it('the proxy uses only discovered endpoints that have a certificate for the domain', async () => {
  const ca = new Authority();
  onTestFinished(() => rmSync(dirname(ca.certFile), { recursive: true }));
  const secure = (domain: string): EtcdOptions => {
    const { certFile, keyFile } = ca.issue({ names: [domain, '127.0.0.1'] });
    return { listenClientUrls: ['https://127.0.0.1:0'], certFile, keyFile };
  };
  const start = () => startProxy('grpc-proxy', ...DISCOVERY, `--cacert=${ca.certFile}`);
  await publish('plain', 0);
  await publish('other', 0, secure('other.test'));
  await expect(start()).rejects.toThrow('no endpoints found');
  await publish('verified', 1, secure('etcd.test'));
  await using proxy = await start();
  await using client = connect(proxy.url);
  expect(await client.get('id')).toBe('verified');
});

it('the proxy verifies discovered endpoints through HTTPS_PROXY', async () => {
  const ca = new Authority();
  const httpProxy = await startHttpProxy();
  vi.stubEnv('HTTPS_PROXY', httpProxy.address).stubEnv('NO_PROXY', 'none');
  onTestFinished(() => {
    vi.unstubAllEnvs();
    rmSync(dirname(ca.certFile), { recursive: true });
  });
  const start = async (domain: string) => {
    const { certFile, keyFile } = ca.issue({ names: [domain, PROXIED_HOST] });
    await publish(domain, 0, { listenClientUrls: ['https://127.0.0.1:0'], certFile, keyFile });
    const port = Number(new URL(records.pop()?.url ?? '').port);
    records.push({ url: `https://${await httpProxy.expose(port)}`, priority: 0 });
    return startProxy('grpc-proxy', ...DISCOVERY, `--cacert=${ca.certFile}`);
  };
  await expect(start('other.test')).rejects.toThrow('no endpoints found');
  await using proxy = await start('etcd.test');
  await using client = connect(proxy.url);
  expect(await client.get('id')).toBe('etcd.test');
});

it("the gateway resolves endpoint host names outside libuv's thread pool", async () => {
  await using etcd = await startEtcd({ seed: { id: 'member' } });
  const { port } = new URL(etcd.clientUrls[0] ?? '');
  const addresses = vi.spyOn(nameLookup, 'addresses');
  onTestFinished(() => addresses.mockRestore());
  await using gateway = await startProxy('gateway', `--endpoints=localhost:${port}`);
  await using client = connect(gateway.url);
  expect(await client.get('id')).toBe('member');
  expect(addresses.mock.calls.map(([name]) => name)).toContain('localhost');
});

it('the gateway refuses a CA file unless it has discovered endpoints to verify', async () => {
  const ca = new Authority();
  onTestFinished(() => rmSync(dirname(ca.certFile), { recursive: true }));
  const flag = `--trusted-ca-file=${ca.certFile}`;
  await expect(startProxy('gateway', flag)).rejects.toThrow('keeps no client out');
  const { certFile, keyFile } = ca.issue({ names: ['etcd.test', '127.0.0.1'] });
  await publish('verified', 0, { certFile, keyFile });
  await using gateway = await startProxy('gateway', ...DISCOVERY, flag);
  await using client = connect(gateway.url.replace('http', 'https'), { tls: { ca: ca.cert } });
  expect(await client.get('id')).toBe('verified');
});
