/**
 * A command's way to the cluster: what flags, variables and files say of it, a client made of that,
 * and etcdctl's words for what goes wrong.
 */

import { errors } from '../base/errors.ts';
import { readBlocking } from '../base/read-blocking.ts';
import { EtcdClient } from '../client/client.ts';
import { Connection, type ConnectionOptions, type ConnectOptions } from '../client/connection.ts';
import { ClientError, type Peer } from '../client/errors.ts';
import { unaryMethods } from '../client/rpc.ts';
import { NEVER } from '../client/waits.ts';
import type { Secrets } from '../commands/certificates.ts';
import { type Call, CommandError, Exit } from '../commands/command.ts';
import { variableOf, withEnvironment } from '../commands/environment.ts';
import { logTo, type ShortLog } from '../commands/log.ts';
import { statusText } from '../commands/status-text.ts';
import { goDuration } from '../go-forms/duration.ts';
import { FORMATS } from './flags.ts';
import { SocketChannel } from './transport/channel.ts';

const PREFIX = 'ETCDCTL';
/** Read elsewhere, or by etcdctl before 3.6, for which every script sets it. */
const OTHER_VARIABLES = ['ETCDCTL_API', 'ETCDCTL_WATCH_KEY', 'ETCDCTL_WATCH_RANGE_END'];
/** grpc-go: the client's own limit, and the shortest time between its questions. */
const REQUEST_BYTES_MAX = 2 * 1024 * 1024;
const ANSWER_BYTES_MAX = 2 ** 31 - 1;
const KEEP_ALIVE_MS_MIN = 10_000;

export type Use = (cluster: Cluster) => Promise<void>;

/** What etcdctl makes of a failed call. */
export interface Failing {
  readonly exitCode?: number;
  readonly say?: (text: string) => string;
}

/** Runs the command with a cluster, and lets go of it. */
export async function withCluster(call: Call, use: Use, failing: Failing = {}): Promise<void> {
  const cluster = await Cluster.open(call);
  try {
    await use(cluster);
  } catch (error) {
    throw cluster.failed(error, failing);
  } finally {
    await cluster.close();
  }
}

export class Cluster {
  /** With what variables say. */
  readonly call: Call;
  readonly log: ShortLog;
  /** Where the command was told to go. */
  readonly endpoints: readonly string[];
  readonly #options: ConnectOptions;
  readonly #connections: Connection[] = [];

  private constructor(
    call: Call,
    log: ShortLog,
    endpoints: readonly string[],
    options: ConnectOptions,
  ) {
    this.call = call;
    this.log = log;
    this.endpoints = endpoints;
    this.#options = options;
  }

  static async open(given: Call): Promise<Cluster> {
    const log = logTo(given.err);
    const call = withEnvironment(given, PREFIX, process.env, log, OTHER_VARIABLES);
    if (call.isSet('debug')) tellSettings(call);
    const endpoints = await endpointsOf(call);
    const secrets = secretsOf(call);
    const user = userOf(call);
    if (!FORMATS.includes(call.flag('write-out'))) {
      throw new CommandError(Exit.BAD_FEATURE, 'unsupported output format');
    }
    const tls = await tlsOf(secrets, call, log);
    if (endpoints.length === 0) {
      throw new CommandError(Exit.BAD_CONNECTION, 'etcdclient: no available endpoints');
    }
    return new Cluster(call, log, endpoints, { ...commonOptions(call), ...user, tls });
  }

  /** Another cluster, with the same limits. */
  elsewhere(endpoint: string, options: Pick<ConnectOptions, 'tls' | 'username' | 'password'>) {
    return this.#opened([endpoint], { ...commonOptions(this.call), ...options });
  }

  connection(endpoints = this.endpoints): Connection {
    // etcd's client logs that the login was refused, and goes on.
    const onNeedlessLogin = (refusal: ClientError): void => void this.tell(refusal);
    return this.#opened(endpoints, { ...this.#options, onNeedlessLogin });
  }

  client(endpoints = this.endpoints): EtcdClient {
    return this.clientOf(this.connection(endpoints));
  }

  clientOf(connection: Connection): EtcdClient {
    return new EtcdClient(connection);
  }

  get tls(): ConnectOptions['tls'] {
    return this.#options.tls;
  }

  get timeoutMs(): number {
    return Number(this.call.flag('command-timeout'));
  }

  async close(): Promise<void> {
    for (const connection of this.#connections) connection.close();
  }

  /** What to end the program with. */
  failed(error: unknown, { exitCode = Exit.ERROR, say = (text) => text }: Failing = {}): unknown {
    if (!(error instanceof ClientError)) return error;
    const text = this.tell(error);
    // etcd: a client logs in before the command begins.
    if (error.method === AUTHENTICATE) return new CommandError(Exit.BAD_CONNECTION, text);
    return new CommandError(exitCode, say(text));
  }

  /** Logs a failed call as etcd's client does, and gives the text that a user reads. */
  tell(error: ClientError, logger = 'etcd-client'): string {
    const status = statusText(error);
    if (isLogged(error)) {
      logTo(this.call.err, logger).warn('retrying of unary invoker failed', {
        target: `etcd-endpoints://${ADDRESS}/${authorityOf(this.endpoints[0] ?? '')}`,
        peer: peerText(error.peer),
        method: `/etcdserverpb.${error.method}`,
        attempt: 0,
        error: status,
      });
    }
    return textOf(error);
  }

  #opened(endpoints: readonly string[], options: ConnectOptions): Connection {
    // Like etcd's etcdctl, spread invocations over the endpoints.
    const first = Math.floor(Math.random() * endpoints.length);
    const connection = new Connection(
      [...endpoints.slice(first), ...endpoints.slice(0, first)],
      options,
      { openChannel: (url, given) => new SocketChannel(url, given, this.log) },
    );
    this.#connections.push(connection);
    return connection;
  }
}

const AUTHENTICATE = 'Auth/Authenticate';
/** Go's client prints where it lies in memory, which tells one from the other. */
const ADDRESS = `0x${(BigInt(process.pid) << 24n).toString(16)}`;

function commonOptions(call: Call): ConnectionOptions {
  const number = (name: string): number => Number(call.flag(name));
  const requestBytesMax = number('max-request-bytes') || REQUEST_BYTES_MAX;
  const answerBytesMax = number('max-recv-bytes') || ANSWER_BYTES_MAX;
  if (number('max-recv-bytes') > 0 && number('max-request-bytes') > answerBytesMax) {
    const [receive, send] = [`${answerBytesMax} bytes`, `${requestBytesMax} bytes`];
    const text = `gRPC message recv limit (${receive}) must be greater than send limit (${send})`;
    throw new CommandError(Exit.BAD_CONNECTION, text);
  }
  return {
    timeoutMs: number('command-timeout'),
    // etcd: it does not limit a dial. Its default would be too short for a login on a busy server.
    dialTimeoutMs: call.isGiven('dial-timeout') ? number('dial-timeout') || NEVER : undefined,
    requestBytesMax,
    answerBytesMax,
    proxyEnv: process.env,
    keepAlive: {
      intervalMs:
        number('keepalive-time') > 0
          ? Math.max(KEEP_ALIVE_MS_MIN, number('keepalive-time'))
          : Number.POSITIVE_INFINITY,
      timeoutMs: number('keepalive-timeout'),
    },
  };
}

async function endpointsOf(call: Call): Promise<readonly string[]> {
  const domain = call.flag('discovery-srv');
  if (domain !== '') {
    const { endpointsOfDomain } = await import('../commands/srv.ts');
    const found = await endpointsOfDomain(domain, call.flag('discovery-srv-name'));
    const isSafe = (endpoint: string): boolean => {
      if (call.isSet('insecure-discovery') || !endpoint.startsWith('http://')) return true;
      call.err(`ignoring discovered insecure endpoint "${endpoint}"\n`);
      return false;
    };
    const safe = found.filter(isSafe);
    if (safe.length > 0) return safe;
  }
  const given = call.flag('endpoints');
  return given === '' ? [] : given.split(',').map((endpoint) => endpoint.trim());
}

function secretsOf(call: Call): Secrets {
  const file = (name: string): string => {
    const path = call.flag(name);
    if (path !== '' || !call.isGiven(name)) return path;
    throw new CommandError(Exit.BAD_ARGS, `empty string is passed to --${name} option`);
  };
  return { cert: file('cert'), key: file('key'), cacert: file('cacert') };
}

async function tlsOf(secrets: Secrets, call: Call, log: ShortLog): Promise<ConnectOptions['tls']> {
  const name = call.isSet('insecure-discovery') ? '' : call.flag('discovery-srv');
  const options = {
    ...(name === '' ? {} : { servername: name }),
    ...(call.isSet('insecure-skip-tls-verify') ? { rejectUnauthorized: false } : {}),
  };
  const isPlain = call.isSet('insecure-transport') && Object.keys(options).length === 0;
  if (Object.values(secrets).every((path) => path === '')) return isPlain ? undefined : options;
  // Most commands need no certificates, and loading what reads them takes long.
  const { contextOf } = await import('../commands/certificates.ts');
  return { ...options, secureContext: contextOf(secrets, log) };
}

type User = Pick<ConnectOptions, 'username' | 'password' | 'token'>;

function userOf(call: Call): User {
  const token = call.flag('auth-jwt-token');
  if (token !== '') return { token };
  return loginOf(call.flag('user'), call.flag('password'), 'Password: ', call);
}

/** etcd: without a name or a password nobody logs in. */
export function loginOf(user: string, given: string, prompt: string, { out }: Call): User {
  if (user === '') return {};
  const colon = user.indexOf(':');
  const isInName = given === '' && colon >= 0;
  const username = isInName ? user.slice(0, colon) : user;
  const password = isInName ? user.slice(colon + 1) : given || askSecret(prompt, out);
  return username === '' || password === '' ? {} : { username, password };
}

/** A line that a terminal does not show. */
export function askSecret(prompt: string, out: Call['out']): string {
  out(prompt);
  const terminal = (mode: string): void => {
    if (!process.stdin.isTTY) return;
    process.getBuiltinModule('node:child_process').spawnSync('stty', [mode], { stdio: 'inherit' });
  };
  terminal('-echo');
  try {
    return readLine().trim();
  } finally {
    terminal('echo');
    out('\n');
  }
}

/** From standard input, and not a byte more: what follows may be for somebody else. */
export function readLine(): string {
  const bytes: number[] = [];
  const byte = Buffer.alloc(1);
  while (readBlocking(0, byte) === 1 && byte[0] !== 0x0a) bytes.push(byte[0] ?? 0);
  return Buffer.from(bytes).toString('utf8');
}

function tellSettings(call: Call): void {
  const shown = call.inherited.map(({ name, kind }) => {
    const value = call.flag(name);
    const text = kind === 'duration' ? goDuration(Number(value)) : value;
    return `${variableOf(PREFIX, name)}=${kind === 'strings' ? `[${text}]` : text}\n`;
  });
  call.err(shown.sort().join(''));
}

/** The part of an endpoint that gRPC calls its authority. */
function authorityOf(endpoint: string): string {
  return endpoint.replace(/^([a-z]+:\/\/|unixs?:)/, '');
}

function isLogged({ method }: ClientError): boolean {
  const isUnary = Object.values(unaryMethods).some(({ path }) => path.endsWith(`.${method}`));
  return isUnary && method !== 'Lease/LeaseKeepAlive';
}

function peerText(peer: Peer | null): string {
  if (peer === null) return 'Peer{Addr: <nil>, LocalAddr: <nil>, AuthInfo: <nil>}';
  const { address, localAddress, isSecure } = peer;
  const info = isSecure ? 'tls' : 'insecure';
  return `Peer{Addr: '${address}', LocalAddr: '${localAddress}', AuthInfo: '${info}'}`;
}

/** Errors of etcd that its own client does not know by name. */
const UNKNOWN: readonly Error[] = [
  errors.invalidClientApiVersion,
  errors.watchCanceled,
  errors.permissionNotGiven,
  errors.timeoutWaitAppliedIndex,
  errors.canceled,
  errors.unknownMethod,
  errors.internal,
];
const KNOWN: ReadonlySet<string> = new Set(
  Object.values(errors)
    .filter((error) => error.message.startsWith('etcdserver: ') && !UNKNOWN.includes(error))
    .map(({ message }) => message),
);

export function textOf(error: ClientError): string {
  const { code, text, isUnsent } = error;
  if (code === 'DEADLINE_EXCEEDED' || (isUnsent && code === 'UNAVAILABLE')) {
    return 'context deadline exceeded';
  }
  return KNOWN.has(text) ? text : statusText(error);
}
