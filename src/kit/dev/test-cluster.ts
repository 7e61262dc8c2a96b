/** What `run` and `serve` share: their flags, a temporary cluster, and the variables for it. */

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

interface ClusterFlags
  extends Required<Pick<ClusterOptions, 'seed' | 'tls' | 'auth' | 'time' | 'host' | 'ports'>> {
  readonly 'advertise-host': string;
  readonly 'control-token': string;
  readonly members: number;
  readonly control: boolean;
  readonly 'control-port': number;
  readonly 'max-stores': number;
}

const FLAGS = `
  --members <1-9>          Number of members. Default: 1.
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

Server flags (see etcd-node --help) apply to every member.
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

/** Parses only the JSON. `startCluster` validates its fields. */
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

/** Runs `use` with the variables of a temporary cluster, and closes everything afterwards. */
export async function withCluster(
  { own, options, positionals }: Arguments<ClusterFlags>,
  use: (variables: Record<string, string>) => Promise<number>,
): Promise<number> {
  const {
    members = 1,
    control,
    'control-port': port,
    'max-stores': storesMax,
    'control-token': token,
    'advertise-host': advertiseHost,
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
    keepAlive: true,
    ...(control ? { onFatal, keepLog: true } : {}),
  };
  await using cluster = await startCluster(members, defaults);
  if (!control) return await use(variablesOf(cluster));
  await using api = await startControl({ defaults, port, token, storesMax });
  return await use({
    ...variablesOf(cluster),
    ETCD_CONTROL_URL: api.url,
    ETCD_CONTROL_TOKEN: api.token,
    ETCD_CONTROL_CLUSTER: api.adopt(cluster),
  });
}

/** The control API takes the first port of a range, unless it has one outside of it. */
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

/** Only reports the error, so that the stores of other tests keep running. */
function onFatal(error: unknown): void {
  stdio.err(`etcd-node: a member has stopped: ${error}\n`);
}

function variablesOf({ clientUrls, caFile, connectOptions }: EtcdCluster): Record<string, string> {
  const endpoints = clientUrls.join(',');
  const { username, password = '' } = connectOptions;
  return {
    ETCD_ENDPOINTS: endpoints,
    ETCDCTL_ENDPOINTS: endpoints,
    ETCDCTL_API: '3',
    ...(caFile !== null && { ETCD_CACERT: caFile, ETCDCTL_CACERT: caFile }),
    ...(username !== undefined && {
      ETCD_USERNAME: username,
      ETCD_PASSWORD: password,
      ETCDCTL_USER: `${username}:${password}`,
    }),
  };
}
