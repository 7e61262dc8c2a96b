/** Defines the common flags of `run` and `serve`, and starts their temporary cluster. */

import { programName } from '../../base/program-name.ts';
import { BEHAVIORS, type BehaviorName } from '../../config/behavior.ts';
import { ORDER_SEED_MAX } from '../../config/order-seed.ts';
import { parsePortRange } from '../../config/port-range.ts';
import { stdio } from '../../platform/stdio.ts';
import { STORES_MAX, startControl } from '../control/server.ts';
import { type ClusterOptions, type EtcdCluster, startCluster } from '../embed/cluster.ts';
import {
  type Arguments,
  type OwnFlag,
  type Syntax,
  TEXT,
  UsageError,
  wholeNumber,
} from './arguments.ts';
import { ENV, OMIT_ENV, type Variables, variablesOf } from './variables.ts';

interface ClusterFlags
  extends Required<Pick<ClusterOptions, 'seed' | 'tls' | 'auth' | 'time' | 'host' | 'ports'>> {
  readonly 'advertise-host': string;
  readonly 'behave-as': BehaviorName;
  readonly 'control-token': string;
  readonly 'order-seed': number;
  readonly members: number;
  readonly port: number;
  readonly env: Readonly<Record<string, string>>;
  readonly 'omit-env': readonly string[];
  readonly control: boolean;
  readonly 'control-port': number;
  readonly 'max-stores': number;
}

const FLAGS = `
  --members <1-9>          Number of members. Default: 1.
  --behave-as <name>       With 3.7, clients meet the errors and waits of etcd 3.7 that this server
                           otherwise spares them. Default: etcd-node, with one warning when a
                           call is spared; giving that value silences the warning.
  --order-seed <number>    With 3.7, the seed for the order of concurrent calls and watch
                           responses. Default: ETCD_NODE_ORDER_SEED, or a random seed.
  --port <number>          The client port of the first member, such as 2379. Further members
                           take the next free ports. Default: any free port.
  --env <name=value>       Set a variable. In the value, {url}, {host} and {port} stand for those
                           of the first member, and {ETCD_ENDPOINTS} etc. for the variables
                           named here. May be repeated.
  --omit-env <names>       Leave out some of the variables named here, even if they are inherited.
                           Commas separate names, and * matches any text: 'ETCDCTL_*'.
  --seed <file>            Initial keys, from a .json, .yaml or .db file.
  --tls                    Use a generated certificate. Sets ETCD_CACERT and ETCDCTL_CACERT.
  --auth[=<json>]          Enable authentication, with root:root or {"rootPassword", "users"}.
                           Sets ETCD_USERNAME, ETCD_PASSWORD and ETCDCTL_USER.
  --control                Serve the control API. Sets ETCD_CONTROL_URL, ETCD_CONTROL_TOKEN and
                           ETCD_CONTROL_CLUSTER. These flags are the defaults for its stores.
  --time <real|manual>     Manual time passes only through the control API. Default: real.
  --control-port <number>  Default: the first of --ports, or a free port.
  --control-token <text>   At least 16 characters. Default: a random token.
  --max-stores <number>    Stores and clusters that may be open at once. Default: ${STORES_MAX}.
  --host <address>         IPv4 address for clients and the control API. Default: 127.0.0.1.
  --advertise-host <name>  The host in all URLs, for clients outside a container. With it, --host
                           may be 0.0.0.0. Default: the same as --host.
  --ports <first-last>     The ports for members and links, to publish from a container.
                           Default: any free ports.

Server flags (see ${programName()} --help) apply to every member.
`;

const TOKEN: OwnFlag<string> = {
  parse(text, name) {
    if (/^[!-~]{16,}$/.test(text)) return text;
    throw new UsageError(`--${name} needs at least 16 ASCII characters, without spaces`);
  },
};

function oneOf<Value extends string>(...values: Value[]): OwnFlag<Value> {
  return {
    parse(text, name) {
      if (values.includes(text as Value)) return text as Value;
      throw new UsageError(`--${name} must be ${values.join(' or ')}, not ${text}`);
    },
  };
}

const SWITCH: OwnFlag<boolean> = {
  isSwitch: true,
  parse: (text, name) => oneOf('true', 'false').parse(text, name) === 'true',
};

/** Parses the value of `--auth` as JSON. `startCluster` validates the fields later. */
const AUTH: OwnFlag<ClusterFlags['auth']> = {
  isSwitch: true,
  parse(text) {
    try {
      return JSON.parse(text);
    } catch {
      throw new UsageError('--auth takes JSON such as {"rootPassword": "secret"}, or no value');
    }
  },
};

export function syntaxOf(usage: string): Syntax<ClusterFlags> {
  return {
    usage: usage + FLAGS,
    ownFlags: {
      members: wholeNumber(1, 9),
      'behave-as': oneOf(...BEHAVIORS),
      'order-seed': wholeNumber(0, ORDER_SEED_MAX),
      port: wholeNumber(0, 65_535),
      env: ENV,
      'omit-env': OMIT_ENV,
      seed: TEXT,
      tls: SWITCH,
      auth: AUTH,
      control: SWITCH,
      time: oneOf('real', 'manual'),
      'control-port': wholeNumber(0, 65_535),
      'max-stores': wholeNumber(1, 10_000),
      host: TEXT,
      'advertise-host': TEXT,
      ports: TEXT,
      'control-token': TOKEN,
    },
    reserved: [
      'name',
      'wal-dir',
      'initial-cluster',
      'initial-cluster-state',
      'listen-peer-urls',
      'listen-client-urls',
      'advertise-client-urls',
      'initial-advertise-peer-urls',
    ],
  };
}

/** Starts a temporary cluster, runs `use` with its environment variables, and then closes it. */
export async function withCluster(
  { own, options, positionals }: Arguments<ClusterFlags>,
  use: (variables: Variables, cluster: EtcdCluster) => Promise<number>,
): Promise<number> {
  const {
    members = 1,
    port: clientPort = 0,
    env = {},
    'omit-env': omitted = [],
    control,
    'control-port': port,
    'max-stores': storesMax,
    'control-token': token,
    'advertise-host': advertiseHost,
    'behave-as': behaveAs,
    'order-seed': orderSeed,
    ...kit
  } = withControlPort(own);
  if (positionals.length > 0) {
    throw new UsageError(`unexpected argument ${positionals[0]}; a seed file goes after --seed`);
  }
  if (!control && (kit.time === 'manual' || port !== undefined || storesMax !== undefined)) {
    throw new UsageError('--time manual, --control-port and --max-stores need --control');
  }
  if (!control && token !== undefined) throw new UsageError('--control-token needs --control');
  const defaults = {
    ...options,
    ...kit,
    ...(advertiseHost === undefined ? {} : { advertiseHost }),
    ...(behaveAs === undefined ? {} : { behaveAs }),
    ...(orderSeed === undefined ? {} : { orderSeed }),
    keepAlive: true,
    ...(control ? { onFatal, keepLog: true } : {}),
  };
  await using cluster = await startAt(clientPort, members, defaults);
  await using api = control ? await startControl({ defaults, port, token, storesMax }) : null;
  const reached = api && { url: api.url, token: api.token, path: api.adopt(cluster) };
  return await use(variablesOf(cluster, reached, { env, omitted }), cluster);
}

/** Starts the cluster with its first member on `port`, or on any free port if that is 0. */
async function startAt(port: number, size: number, options: ClusterOptions): Promise<EtcdCluster> {
  if (port === 0) return startCluster(size, options);
  if (options.ports !== undefined) throw new UsageError('--port and --ports exclude each other');
  // The range leaves room for links and added members. The kit skips the ports that are in use.
  const cluster = await startCluster(size, { ...options, ports: `${port}-65535` });
  if (cluster.clientUrls[0]?.endsWith(`:${port}`)) return cluster;
  await cluster.close();
  throw new Error(`port ${port} is in use: stop the program that has it, or choose another --port`);
}

/** Gives the control API the first port of --ports, unless --control-port is outside that range. */
function withControlPort(own: Partial<ClusterFlags>): Partial<ClusterFlags> {
  if (!own.control || own.ports === undefined) return own;
  const [first, last] = parsePortRange(own.ports);
  const { 'control-port': port = first } = own;
  if (port < first || port > last) return own;
  if (port !== first)
    throw new UsageError('--control-port must be the first of --ports, or none of them');
  if (first === last) throw new UsageError('--ports needs at least two ports with --control');
  return { ...own, 'control-port': port, ports: `${first + 1}-${last}` };
}

/** Prints a member's fatal error without exiting, so that other tests' stores keep running. */
function onFatal(error: unknown): void {
  stdio.err(`${programName()}: a member has stopped: ${error}\n`);
}
