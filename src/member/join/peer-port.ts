/**
 * The peer-port traffic of a member with `--ext-join` before its Raft runs: a minimal HTTP server
 * on its own peer port, and its requests to the peer ports of other members.
 */

import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import { isIP } from 'node:net';
import { networkInterfaces } from 'node:os';
import { errorCode } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { EMPTY_BYTES } from '../../base/types.ts';
import { localAddress } from '../../config/start.ts';
import { splitUrl } from '../../config/url.ts';
import { Dialer } from '../../peer/dialer.ts';
import { exchange, type PeerResponse } from '../../peer/exchange.ts';
import { callOf } from '../../peer/headers.ts';
import { nameLookup } from '../../platform/name-lookup.ts';
import type { Frontend } from '../frontend.ts';
import type { JoinerParts } from '../ports.ts';
import type { Security } from '../security.ts';
import type { JoinPorts } from './joiner.ts';
import type { Occupant } from './membership.ts';

const TIMEOUT_MS = 3000;
const GREETING_PATH = '/ext/founding';

export function joinPeerPort(
  { config, clock, signal }: JoinerParts,
  frontend: Frontend,
  security: Security,
): Pick<JoinPorts, 'listen' | 'probe' | 'greetingAt'> {
  // The body of this server's 503 responses. It is unique to this process, so `probe` can tell from
  // a response whether a peer URL leads back to this process or to another one.
  const ownText = `member is joining (${randomUUID()})\n`;
  const get = (url: string, path: string): Promise<PeerResponse> => {
    const dialer = new Dialer({ tls: security.toPeers(), localAddress: localAddress(config) });
    return exchange(
      { dialer, clock },
      {
        url,
        method: 'GET',
        path,
        headers: {},
        body: EMPTY_BYTES,
        signal,
        connection: 'kept',
        timeoutMs: TIMEOUT_MS,
        responseBytesMax: limits.peerResponseBytesMax,
      },
    ).finally(() => dialer.close());
  };
  return {
    listen(reception) {
      const options = { headersTimeout: limits.httpHeadersTimeoutMs };
      const server = createServer(options, ({ url, headers }, response) => {
        const call = callOf(headers);
        if (call !== null) reception.called(call);
        const greeting = url === GREETING_PATH ? reception.greeting() : null;
        response.writeHead(greeting === null ? 503 : 200, { Connection: 'close' });
        response.end(greeting ?? ownText);
      });
      frontend.servePeers(server);
      return () => frontend.suspendPeers();
    },
    async probe(url): Promise<Occupant> {
      try {
        const { status, body } = await get(url, '/version');
        if (body.toString() === ownText) return 'self';
        // Status 502 or 504 probably comes from a proxy that could not connect to the member, so it
        // does not show that a member is running at the URL.
        return status === 502 || status === 504 ? 'unknown' : 'other';
      } catch (error) {
        const code = errorCode(error);
        if (code !== 'ECONNREFUSED' && code !== 'ENOENT') return 'unknown';
        return (await namesThisMachine(url)) ? 'nobody here' : 'nobody';
      }
    },
    async greetingAt(url) {
      const { status, body } = await get(url, GREETING_PATH);
      if (status === 200) return body.toString();
      throw new Error(`it is not waiting to found a cluster (status ${status})`);
    },
  };
}

/**
 * Whether the URL has a host name that resolves to this machine. Such a name may resolve to another
 * machine elsewhere, as it does when this machine is a clone. Returns false for IP addresses,
 * `localhost` and Unix sockets, whose meaning does not depend on a name lookup.
 */
async function namesThisMachine(url: string): Promise<boolean> {
  const { scheme, host } = splitUrl(url);
  if (scheme.startsWith('unix') || host === 'localhost' || isIP(host) !== 0) return false;
  return (await nameLookup.addresses(host).catch(() => [])).some(mayBeOwnAddress);
}

/**
 * Safety: returns true if the interfaces cannot be listed, as under systemd's
 * `RestrictAddressFamilies=`. A refused connection is then no evidence that a member is gone.
 */
function mayBeOwnAddress(found: string): boolean {
  if (found.startsWith('127.')) return true;
  try {
    const own = Object.values(networkInterfaces()).flatMap((list) => list ?? []);
    return own.some(({ address }) => address === found);
  } catch {
    return true;
  }
}
