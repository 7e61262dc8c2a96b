/** Opens the `Joiner` of a real member: gRPC to the endpoints, credential files and peer probes. */

import { randomUUID } from 'node:crypto';
import { createServer, type Server } from 'node:http';
import { errorMessage } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { EMPTY_BYTES } from '../base/types.ts';
import type { ConnectOptions } from '../client/options.ts';
import { programRuntime, systemRuntime } from '../client/system-runtime.ts';
import { type Occupant, refusal } from '../cluster/admission.ts';
import type { Settings } from '../config/flags.ts';
import { localAddress } from '../config/start.ts';
import { MIB, readTextFile } from '../config/text-file.ts';
import type { Log } from '../log/log.ts';
import { Dialer } from '../peer/dialer.ts';
import { exchange } from '../peer/exchange.ts';
import { memberProxies } from '../platform/http-proxy.ts';
import { clientContext } from '../tls/dial.ts';
import type { Frontend } from './frontend.ts';
import { Joiner, type JoinPorts } from './joiner.ts';
import type { JoinerParts } from './ports.ts';
import type { Security } from './security.ts';

const PROBE_TIMEOUT_MS = 3000;

export function systemJoiner(
  parts: JoinerParts,
  frontend: Frontend,
  security: Security,
  openChannel: JoinPorts['openChannel'] = programRuntime.openChannel ?? systemRuntime.openChannel,
): Joiner {
  const { config, log } = parts;
  return new Joiner(parts, {
    openChannel,
    credentials() {
      const tls = reading('the TLS files of --ext-join', () => tlsOf(config, log));
      const user = reading('--ext-join-user-file', () => userOf(config));
      return { proxyEnv: memberProxies.env, ...tls, ...user };
    },
    probe: createProbe(parts, frontend, security),
  });
}

function reading<T>(what: string, read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw refusal(`${what}: ${errorMessage(error)}`);
  }
}

/** Each file defaults to the one that the member uses for its own clients. */
function tlsOf(config: Settings, log: Log): Pick<ConnectOptions, 'tls'> {
  const [cert = '', key = ''] =
    [
      [config.extJoinCert, config.extJoinKey],
      [config.clientCertFile, config.clientKeyFile],
      [config.certFile, config.keyFile],
    ].find(([file]) => file !== '') ?? [];
  const cacert = config.extJoinCacert || config.trustedCaFile;
  if (cert === '' && cacert === '') return {};
  return { tls: { secureContext: clientContext({ cert, key, cacert }, log) } };
}

function userOf({ extJoinUserFile: path }: Settings): ConnectOptions {
  if (path === '') return {};
  const [, username, password] =
    /^([^:\r\n]+):(.*)[\r\n]*$/.exec(readTextFile(path, MIB).text) ?? [];
  if (username !== undefined && password !== undefined) return { username, password };
  throw new Error(`${path} must hold one line, USER:PASSWORD`);
}

/**
 * A copy of a machine advertises the original's URL, so equal URLs prove nothing. This member's own
 * peer port therefore responds with a random text, which shows whether a URL leads back to it.
 */
function createProbe(
  { config, clock, signal }: JoinerParts,
  frontend: Frontend,
  security: Security,
): JoinPorts['probe'] {
  const ownText = `member is joining (${randomUUID()})\n`;
  let server: Server | null = null;
  return async (url): Promise<Occupant> => {
    if (server === null) {
      server = createServer({ headersTimeout: limits.httpHeadersTimeoutMs }, (_, response) => {
        response.writeHead(503, { Connection: 'close' }).end(ownText);
      }).once('close', () => {
        server = null;
      });
      frontend.servePeers(server);
    }
    const dialer = new Dialer({ tls: security.toPeers(), localAddress: localAddress(config) });
    try {
      const { status, body } = await exchange(
        { dialer, clock },
        {
          ...{ url, method: 'GET', path: '/version', headers: {}, body: EMPTY_BYTES, signal },
          connection: 'kept',
          timeoutMs: PROBE_TIMEOUT_MS,
          responseBytesMax: limits.peerResponseBytesMax,
        },
      );
      if (body.toString() === ownText) return 'self';
      // A proxy in between reports its failure to connect with 502 or 504.
      return status === 502 || status === 504 ? 'unknown' : 'other';
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      return code === 'ECONNREFUSED' || code === 'ENOENT' ? 'nobody' : 'unknown';
    } finally {
      dialer.close();
    }
  };
}
