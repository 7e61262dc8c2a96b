/**
 * Keeps a member's port from being given to another socket during a stop or reset, by holding a
 * connection to it open. Linux does not choose a port that an accepted connection still uses (see
 * `ip_autobind_reuse` in its ip-sysctl documentation). A server can still listen on the port
 * explicitly. While none does, the port refuses connections, as that of a stopped member must.
 */

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { timeoutSignal } from '../../platform/clock.ts';

const HOST = '127.0.0.1';
const CONNECT_TIMEOUT_MS = 2000;

export interface Reservation {
  readonly port: number;
  release(): void;
}

/** Whether `reservePort` can supply the port of a listen URL. */
export function isReservable(url: string): boolean {
  return process.platform === 'linux' && [`http://${HOST}:0`, `https://${HOST}:0`].includes(url);
}

/** Reserves a free loopback port. Returns null if that fails, for example for lack of ports. */
export async function reservePort(): Promise<Reservation | null> {
  const sockets: Socket[] = [];
  const keep = (socket: Socket): Socket => {
    sockets.push(socket);
    return socket.unref().on('error', () => socket.destroy());
  };
  const server = createServer({ pauseOnConnect: true }, keep);
  try {
    await once(server.listen({ host: HOST, port: 0, exclusive: true }), 'listening');
    const { port } = server.address() as AddressInfo;
    const signal = timeoutSignal(CONNECT_TIMEOUT_MS);
    const client = keep(connect(port, HOST));
    await Promise.all([
      once(client, 'connect', { signal }),
      once(server, 'connection', { signal }),
    ]);
    return {
      port,
      release() {
        // Closing with a TCP reset leaves no port in TIME_WAIT.
        if (!client.destroyed) client.resetAndDestroy();
        for (const socket of sockets) socket.destroy();
      },
    };
  } catch {
    // Ignore the error. The member then listens on port 0, and fails there if the problem persists.
    for (const socket of sockets) socket.destroy();
    return null;
  } finally {
    server.close();
  }
}
