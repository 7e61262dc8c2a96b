// Ports for servers that tests start as separate processes, or stop and start again.
import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:net';

const HOST = '127.0.0.1';
const PORT_MIN = 13_000;
const PORT_MAX = 23_000;
const PROBES_MAX = 1000;

/**
 * A TCP port that stays free while its server is down. It is below the ephemeral range, so no
 * outgoing connection or `listen(0)` takes it. This process holds the UDP port of the same number
 * until it exits, which keeps other test processes from choosing it.
 */
export async function freePort(): Promise<number> {
  let cause: unknown;
  for (let i = 0; i < PROBES_MAX; i++) {
    const port = randomInt(PORT_MIN, PORT_MAX);
    const reservation = createSocket('udp4');
    try {
      await once(reservation.bind(port, HOST), 'listening');
      const probe = createServer();
      await once(probe.listen(port, HOST), 'listening');
      await once(probe.close(), 'close');
      reservation.unref();
      return port;
    } catch (error) {
      cause = error;
      reservation.close();
    }
  }
  throw new Error(`no free port from ${PORT_MIN} to ${PORT_MAX}`, { cause });
}
