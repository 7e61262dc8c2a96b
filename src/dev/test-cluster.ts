/** What `run` and `serve` share: their flags, a temporary cluster, and the variables for it. */

import { STORES_MAX, startControl } from '../control/server.ts';
import { type ClusterOptions, type EtcdCluster, startCluster } from '../embed/cluster.ts';
import { stdio } from '../platform/stdio.ts';
import { type Arguments, type OwnFlag, type Syntax, UsageError, wholeNumber } from './arguments.ts';

export interface ClusterFlags
  extends Required<Pick<ClusterOptions, 'seed' | 'tls' | 'auth' | 'time' | 'host'>> {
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
  --control-port <number>  Default: a free port.
  --max-stores <number>    Stores and clusters that may be open at once. Default: ${STORES_MAX}.
  --host <address>         IPv4 address for clients and the control API. Default: 127.0.0.1.

Server flags (see etcd-node --help) apply to every member.
`;

const TEXT: OwnFlag<string> = {
  parse(text, name) {
    if (text === '') throw new UsageError(`--${name} needs a value`);
    return text;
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

/** The kit checks the fields. */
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

/** Everything that was started is closed when `use` has settled. */
export async function withCluster(
  { own, options, positionals }: Arguments<ClusterFlags>,
  use: (variables: Record<string, string>) => Promise<number>,
): Promise<number> {
  const { members = 1, control, 'control-port': port, 'max-stores': storesMax, ...kit } = own;
  if (positionals.length > 0) throw new UsageError(`unexpected argument ${positionals[0]}`);
  if (!control && (kit.time === 'manual' || port !== undefined || storesMax !== undefined)) {
    throw new UsageError('--time manual, --control-port and --max-stores need --control');
  }
  const defaults = { ...options, ...kit, keepAlive: true, ...(control ? { onFatal } : {}) };
  await using cluster = await startCluster(members, defaults);
  if (!control) return await use(variablesOf(cluster));
  await using api = await startControl({ defaults, port, storesMax });
  return await use({
    ...variablesOf(cluster),
    ETCD_CONTROL_URL: api.url,
    ETCD_CONTROL_TOKEN: api.token,
    ETCD_CONTROL_CLUSTER: api.adopt(cluster),
  });
}

/** The stores of other tests keep running. */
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
