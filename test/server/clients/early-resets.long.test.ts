// HTTPS clients that reset their connections while the member is still busy with their handshakes,
// as a load balancer does when it times out. Expects a fresh build.
import { once } from 'node:events';
import { readdirSync, statSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';
import { Server } from '../../support/server.ts';
import { Client } from './transports.ts';

const GATEWAY = { name: '', api: 'gateway', isHttp2: false, isSecure: true } as const;
const CLIENTS = 20;
const ROUNDS = 10;

/** Completes the client's part of a handshake and a watch request, but holds back their last bytes. */
async function prepared(port: number): Promise<Client> {
  const client = new Client(port, GATEWAY);
  onTestFinished(() => client.close());
  client.wire.tcp.prependOnceListener('data', () => client.wire.holdAfter(0));
  (await client.connect()).watch();
  await expect.poll(() => client.socket.writableLength === 0 && client.wire.isHolding).toBe(true);
  return client;
}

it.runIf(process.platform === 'linux')(
  'the server frees connections that the client resets just after sending a request',
  async () => {
    const command = [process.execPath, 'dist/etcd.js'];
    const server = await Server.start({ label: 'member', command, isSecureToo: true });
    onTestFinished(() => server.close());
    const watchers = async (): Promise<number> => {
      const metrics = await (await fetch(`http://${server.endpoint}/metrics`)).text();
      return Number(/^etcd_debugging_mvcc_watcher_total (\d+)/m.exec(metrics)?.[1]);
    };
    const sockets = (): number =>
      readdirSync(`/proc/${server.pid}/fd`).filter((fd) => isSocket(`/proc/${server.pid}/fd/${fd}`))
        .length;
    const before = sockets();
    for (let round = 0; round < ROUNDS; round++) {
      const clients = await Promise.all(
        Array.from({ length: CLIENTS }, () => prepared(server.port)),
      );
      process.kill(server.pid, 'SIGSTOP');
      for (const { wire } of clients) wire.release();
      // The reset is either there already, or arrives while the server works.
      if (round % 2 === 1) {
        process.kill(server.pid, 'SIGCONT');
        await Promise.race(clients.map(({ wire }) => once(wire.tcp, 'data')));
        process.kill(server.pid, 'SIGSTOP');
      }
      await Promise.all(clients.map(({ wire }) => once(wire.tcp.resetAndDestroy(), 'close')));
      process.kill(server.pid, 'SIGCONT');
    }
    await expect.poll(watchers, { timeout: 40_000 }).toBe(0);
    // One more connection is kept alive for the metrics.
    await expect.poll(sockets, { timeout: 40_000 }).toBeLessThanOrEqual(before + 1);
  },
);

function isSocket(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isSocket() === true;
}
