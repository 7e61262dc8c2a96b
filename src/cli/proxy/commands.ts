/** The command lines of `etcd gateway start` and `etcd grpc-proxy start`, with etcd's flags. */

import { once } from 'node:events';
import { programName } from '../../base/program-name.ts';
import { createLog } from '../../log/lines.ts';
import type { Log } from '../../log/log.ts';
import { notifyReady, prepareForSignals, takeLaunched } from '../../platform/service.ts';
import { stdio } from '../../platform/stdio.ts';
import {
  type Call,
  type Command,
  CommandError,
  Exit,
  type Flag,
  type Program,
} from '../commands/command.ts';
import { execute } from '../commands/command-line.ts';
import { duration, int, isSet, text } from '../commands/flags.ts';
import { interruptible } from '../commands/interruptible.ts';
import type { RunningProxy } from './addresses.ts';
import { startGateway } from './gateway.ts';
import { startGrpcProxy } from './grpc-proxy.ts';

const COMMON: readonly Flag[] = [
  text('listen-addr', '127.0.0.1:23790', 'address to listen on'),
  { ...text('endpoints', '127.0.0.1:2379', 'comma-separated cluster endpoints'), kind: 'strings' },
  text('discovery-srv', '', 'domain whose SRV records list the endpoints'),
  text('discovery-srv-name', '', 'suffix of the SRV service name'),
  isSet('insecure-discovery', 'accept discovered endpoints without verifying them'),
];

const GATEWAY: readonly Flag[] = [
  text('trusted-ca-file', '', 'CA bundle that verifies discovered endpoints'),
  duration('retry-delay', '1m0s', 'how long to avoid an endpoint that failed'),
];

const GRPC_PROXY: readonly Flag[] = [
  text('namespace', '', 'prefix added to all keys'),
  text('metrics-addr', '', 'additional URL for /metrics and /health'),
  text(
    'advertise-client-url',
    '127.0.0.1:23790',
    'address in the member list; empty lists the cluster',
  ),
  text('resolver-prefix', '', 'key prefix under which proxies register'),
  int('resolver-ttl', 'TTL of the registration, in seconds'),
  duration(
    'endpoints-auto-sync-interval',
    '0s',
    'how often to take endpoints from the member list',
  ),
  duration('dial-keepalive-time', '0s', 'interval of pings to members (at least 10s)'),
  duration('dial-keepalive-timeout', '20s', 'timeout of pings to members'),
  duration('grpc-keepalive-min-time', '5s', 'shortest interval at which clients may ping'),
  duration('grpc-keepalive-interval', '2h0m0s', 'interval of pings to clients (0 disables them)'),
  duration('grpc-keepalive-timeout', '20s', 'timeout of pings to clients'),
  int('max-send-bytes', 'largest request sent to a member', 2 * 1024 * 1024),
  int('max-recv-bytes', 'largest response accepted from a member', 2 ** 31 - 1),
  { ...int('max-concurrent-streams', 'streams per client connection', 2 ** 32 - 1), kind: 'uint' },
  text('cert', '', 'certificate presented to members; its Common Name must be empty'),
  text('key', '', 'key of --cert'),
  text('cacert', '', 'CA bundle that verifies members'),
  isSet('insecure-skip-tls-verify', 'do not verify members (for testing only)'),
  text('cert-file', '', 'certificate presented to clients'),
  text('key-file', '', 'key of --cert-file'),
  text('trusted-ca-file', '', 'CA bundle that verifies clients, which then need a certificate'),
  text('client-crl-file', '', 'revocation list for client certificates'),
  { ...text('listen-cipher-suites', '', 'cipher suites offered to clients'), kind: 'strings' },
  text('tls-min-version', 'TLS1.2', 'lowest TLS version for clients: TLS1.2 or TLS1.3'),
  text('tls-max-version', '', 'highest TLS version for clients: TLS1.2 or TLS1.3'),
  isSet('auto-tls', 'serve clients with a self-signed certificate'),
  { ...int('self-signed-cert-validity', 'validity of that certificate in years', 1), kind: 'uint' },
  text('data-dir', 'default.proxy', 'directory for the certificate of --auto-tls'),
  isSet('experimental-serializable-ordering', 'serve serializable reads as linearizable ones'),
  isSet('experimental-enable-grpc-logging', 'log the method and peer of each call'),
  text('experimental-leasing-prefix', '', 'not supported'),
  isSet('permit-without-stream', 'has no effect'),
  isSet('enable-pprof', 'has no effect'),
  isSet('debug', 'log at debug level'),
];

type Start = (call: Call, log: Log) => Promise<RunningProxy>;

function command(name: string, short: string, own: readonly Flag[], start: Start): Command {
  const run = async (call: Call): Promise<void> => {
    prepareForSignals();
    const { notify } = takeLaunched(process.env);
    const level = call.isGiven('debug') && call.isSet('debug') ? 'debug' : 'info';
    const log = createLog({ level, format: 'json', outputs: ['default'] });
    const proxy = await start(call, log).catch((error: Error) => {
      throw new CommandError(Exit.ERROR, error.message);
    });
    await notifyReady(notify, log);
    await interruptible(async (signal) => {
      await once(signal, 'abort');
      await proxy[Symbol.asyncDispose]();
    });
  };
  const flags = [...COMMON, ...own];
  return {
    use: `${name} <subcommand>`,
    short,
    commands: [{ use: 'start', short: `Start the ${name}`, flags, run }],
  };
}

export const proxies: Program = {
  use: programName(),
  short: 'etcd proxies',
  hints: [[/address already in use/, 'Stop the program on that port, or change --listen-addr.']],
  commands: [
    command('gateway', 'Forward TCP connections to a cluster', GATEWAY, startGateway),
    command('grpc-proxy', 'Proxy gRPC calls and coalesce watches', GRPC_PROXY, startGrpcProxy),
  ],
};

export function proxyCommand(name: string): (words: readonly string[]) => Promise<number> {
  return (words) => execute(proxies, [name, ...words], stdio);
}
