/** `etcd gateway`: forwards TCP connections to the endpoints round-robin, without parsing them. */

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { errorCode } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { Waits } from '../../client/waits.ts';
import { joinHostPort } from '../../config/url.ts';
import type { Log } from '../../log/log.ts';
import { systemClock } from '../../platform/clock.ts';
import { socketLookup } from '../../platform/name-lookup.ts';
import { type Call, CommandError, Exit } from '../commands/command.ts';
import { type Address, endpointsOf, parseAddress, type RunningProxy } from './addresses.ts';

const DIAL_TIMEOUT_MS = 2000;
/** The last endpoint tried gets a longer timeout, because a slow connection is better than none. */
const LAST_DIAL_TIMEOUT_MS = 20_000;
const SOCKET = {
  allowHalfOpen: true,
  noDelay: true,
  keepAlive: true,
  keepAliveInitialDelay: limits.tcpKeepaliveMs,
};

interface Remote extends Address {
  readonly priority: number;
  /** After a failed dial, the endpoint is tried last until this time. */
  retryAt: number;
  lastTurn: number;
}

export async function startGateway(call: Call, log: Log): Promise<RunningProxy> {
  const caFile = call.flag('trusted-ca-file');
  if (caFile !== '' && call.flag('discovery-srv') === '') {
    throw new CommandError(
      Exit.ERROR,
      '--trusted-ca-file verifies only the endpoints of --discovery-srv, and keeps no client out: ' +
        'remove it, and set it on the members',
    );
  }
  const endpoints = await endpointsOf(call, caFile, log);
  const remotes = endpoints.map(
    ({ url, priority }): Remote => ({
      ...parseAddress('endpoints', url),
      priority,
      retryAt: 0,
      lastTurn: 0,
    }),
  );
  const retryDelayMs = Number(call.flag('retry-delay'));
  const waits = new Waits(systemClock);
  const isDown = ({ retryAt }: Remote): boolean => retryAt > waits.now();
  const own = (socket: Socket): Socket =>
    socket
      .on('error', () => socket.destroy())
      .once(
        'close',
        waits.onEnd(undefined, () => socket.destroy()),
      );
  let turn = 0;

  async function forward(client: Socket): Promise<void> {
    const candidates = remotes.toSorted(
      (a, b) =>
        Number(isDown(a)) - Number(isDown(b)) || a.priority - b.priority || a.lastTurn - b.lastTurn,
    );
    for (const remote of candidates) {
      if (client.destroyed) return;
      const { host, port } = remote;
      remote.lastTurn = ++turn;
      const member = own(connect({ ...SOCKET, host, port, lookup: socketLookup }));
      const timeoutMs = remote === candidates.at(-1) ? LAST_DIAL_TIMEOUT_MS : DIAL_TIMEOUT_MS;
      try {
        await waits.join({ deadline: waits.now() + timeoutMs }, once(member, 'connect'));
        remote.retryAt = 0;
        pipe(client, member);
        pipe(member, client);
        return;
      } catch (error) {
        member.destroy();
        const reason = errorCode(error) ?? String(error);
        if (!isDown(remote))
          log.warn('deactivated endpoint', { address: joinHostPort(host, port), error: reason });
        remote.retryAt = waits.now() + retryDelayMs;
      }
    }
    client.destroy();
  }

  const { host, port } = parseAddress('listen-addr', call.flag('listen-addr'));
  const server = createServer(SOCKET, (client) => void forward(own(client)));
  await once(server.listen(host === '0.0.0.0' ? { port } : { host, port }), 'listening');
  server.on('error', ({ message }) =>
    log.warn('failed to accept a connection', { error: message }),
  );
  log.info('ready to proxy client requests', { endpoints: endpoints.map(({ url }) => url) });
  return {
    url: `http://${joinHostPort(host, (server.address() as AddressInfo).port)}`,
    async [Symbol.asyncDispose]() {
      waits.close();
      await once(server.close(), 'close');
    },
  };
}

function pipe(from: Socket, to: Socket): void {
  if (from.destroyed) to.destroy();
  else from.once('close', () => to.destroySoon()).pipe(to);
}
