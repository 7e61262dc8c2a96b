/** The flags that every command of etcdctl takes. */

import type { Flag } from '../commands/command.ts';
import { duration, int, isSet, text } from '../commands/flags.ts';

export const FORMATS = ['fields', 'json', 'protobuf', 'simple', 'table'];

/** The --cluster flag of the commands that send their request to every endpoint. */
export const clusterFlag = isSet('cluster', 'use all endpoints from the cluster member list');

const skipVerify =
  'skip server certificate verification ' +
  '(CAUTION: this option should be enabled only for testing purposes)';
const sendLimit =
  'client-side request send limit in bytes ' + '(if 0, it defaults to 2.0 MiB (2 * 1024 * 1024).)';
const jwt =
  'JWT token used for authentication ' +
  '(if this option is used, --user and --password should not be set)';
const password =
  'password for authentication ' +
  "(if this option is used, --user option shouldn't include password)";

export const globalFlags: readonly Flag[] = [
  { name: 'endpoints', kind: 'strings', default: '127.0.0.1:2379', usage: 'gRPC endpoints' },
  isSet('debug', 'enable client-side debug logging'),
  {
    ...text('write-out', 'simple', `set the output format (${FORMATS.join(', ')})`),
    shorthand: 'w',
    values: FORMATS,
  },
  isSet('hex', 'print byte strings as hex encoded strings'),
  duration('dial-timeout', '2s', 'dial timeout for client connections'),
  duration('command-timeout', '5s', 'timeout for short running command (excluding dial timeout)'),
  duration('keepalive-time', '2s', 'keepalive time for client connections'),
  duration('keepalive-timeout', '6s', 'keepalive timeout for client connections'),
  int('max-request-bytes', sendLimit),
  int(
    'max-recv-bytes',
    'client-side response receive limit in bytes (if 0, it defaults to "math.MaxInt32")',
  ),
  isSet('insecure-transport', 'disable transport security for client connections', true),
  isSet('insecure-discovery', 'accept insecure SRV records describing cluster endpoints', true),
  isSet('insecure-skip-tls-verify', skipVerify),
  text('cert', '', 'identify secure client using this TLS certificate file'),
  text('key', '', 'identify secure client using this TLS key file'),
  text('cacert', '', 'verify certificates of TLS-enabled secure servers using this CA bundle'),
  text('auth-jwt-token', '', jwt),
  text('user', '', 'username[:password] for authentication (prompt if password is not supplied)'),
  text('password', '', password),
  {
    ...text(
      'discovery-srv',
      '',
      'domain name to query for SRV records describing cluster endpoints',
    ),
    shorthand: 'd',
  },
  text('discovery-srv-name', '', 'service name to query when using DNS discovery'),
];
