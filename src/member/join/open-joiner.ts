/**
 * Creates the `Joiner` that implements `--ext-join` for a real member, as opposed to a simulated
 * one. It supplies the gRPC connections to the endpoints, the credentials from their files, and the
 * access to the peer port.
 */

import { errorMessage } from '../../base/errors.ts';
import type { ConnectOptions } from '../../client/options.ts';
import { programRuntime, systemRuntime } from '../../client/system-runtime.ts';
import type { Settings } from '../../config/flags.ts';
import { MIB, readTextFile } from '../../config/text-file.ts';
import type { Log } from '../../log/log.ts';
import { memberProxies } from '../../platform/http-proxy.ts';
import { nameLookup } from '../../platform/name-lookup.ts';
import { clientContext } from '../../tls/dial.ts';
import type { Frontend } from '../frontend.ts';
import type { JoinerParts } from '../ports.ts';
import type { Security } from '../security.ts';
import { Joiner, type JoinPorts } from './joiner.ts';
import { joinPeerPort } from './peer-port.ts';
import { refusal } from './rounds.ts';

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
    addresses: (host) => nameLookup.addresses(host),
    ...joinPeerPort(parts, frontend, security),
  });
}

function reading<T>(what: string, read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw refusal(`${what}: ${errorMessage(error)}`);
  }
}

/**
 * Returns the TLS options for connecting to the `--ext-join` endpoints. The client certificate is
 * `--ext-join-cert` if that is set, else `--client-cert-file`, else `--cert-file`, each with its
 * own key flag. The CA bundle is `--ext-join-cacert`, or else `--trusted-ca-file`.
 */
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
  const text = readTextFile(path, MIB).text.trim();
  const [, username, password] = /^([^:\r\n]+):(.*)$/.exec(text) ?? [];
  if (username !== undefined && password !== undefined) return { username, password };
  throw new Error(`${path} must hold one line, USER:PASSWORD`);
}
