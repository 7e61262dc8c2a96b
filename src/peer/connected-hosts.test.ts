import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { expect, it, onTestFinished, vi } from 'vitest';
import { nameLookup } from '../platform/name-lookup.ts';
import { ConnectedHosts } from './connected-hosts.ts';

const FAILURE = new Error('ESERVFAIL');

/** Opens a connection to `peer.test`. `resolve` looks a name up while DNS gives this result. */
async function connected() {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const hosts = new ConnectedHosts();
  const { port } = server.address() as AddressInfo;
  const socket = hosts.track('peer.test', connect(port, '127.0.0.1'));
  const addresses = vi.spyOn(nameLookup, 'addresses');
  onTestFinished(() => {
    addresses.mockRestore();
    socket.destroy();
    server.close();
  });
  await once(socket, 'connect');
  const resolve = (name: string, result: () => Promise<string[]>) => {
    addresses.mockImplementation(result);
    return new Promise((done) => hosts.lookup(name, {}, (error, found) => done(error ?? found)));
  };
  return { socket, resolve };
}

it('a name has the address of its open connection only if DNS fails or is silent', async () => {
  const { resolve } = await connected();
  expect(await resolve('peer.test', async () => ['127.0.0.2'])).toBe('127.0.0.2');
  expect(await resolve('peer.test', () => Promise.reject(FAILURE))).toBe('127.0.0.1');
  expect(await resolve('peer.test', () => new Promise(() => {}))).toBe('127.0.0.1');
});

it('a failed lookup fails for a name that has no open connection', async () => {
  const { socket, resolve } = await connected();
  expect(await resolve('other.test', () => Promise.reject(FAILURE))).toBe(FAILURE);
  socket.destroy();
  expect(await resolve('peer.test', () => Promise.reject(FAILURE))).toBe(FAILURE);
});
