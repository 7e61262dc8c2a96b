/** Defines the common flags of `run` and `serve`, and starts their temporary cluster. */

import { Worker } from 'node:worker_threads';
import { programName } from '../../base/program-name.ts';
import { parsePortRange } from '../../config/port-range.ts';
import type { LaneOptions } from '../control/lane.ts';
import { STORES_MAX } from '../control/lanes.ts';
import { onFatal } from '../control/thread-lane.ts';
import { type ClusterOptions, type EtcdCluster, startCluster } from '../embed/cluster.ts';
import { VERDICTS } from '../embed/options.ts';
import { UnhitFaultError } from '../embed/unhit-fault-error.ts';
import {
  type Arguments,
  anyText,
  KIT_FLAGS,
  type KitFlags,
  kitOptionsOf,
  type OwnFlag,
  oneOf,
  type Syntax,
  usageError,
  wholeNumber,
} from './arguments.ts';
import { ENV, OMIT_ENV, type Variables, variablesOf } from './variables.ts';

interface ClusterFlags
  extends KitFlags,
    Required<Pick<ClusterOptions, 'tls' | 'auth' | 'time' | 'host' | 'ports'>> {
  readonly etcd: string;
  readonly downtime: string;
  readonly 'unhit-faults': (typeof VERDICTS)[number];
  readonly 'skipped-outages': (typeof VERDICTS)[number];
  readonly 'advertise-host': string;
  readonly 'control-token': string;
  readonly members: number;
  readonly port: number;
  readonly env: Readonly<Record<string, string>>;
  readonly 'omit-env': readonly string[];
  readonly control: boolean;
  readonly 'control-port': number;
  readonly 'max-stores': number;
}

const TOKEN: OwnFlag<string> = {
  usage: 'at least 16 characters (default random)',
  parse(text, name) {
    if (/^[!-~]{16,}$/.test(text)) return text;
    throw usageError(`--${name} needs at least 16 ASCII characters, without spaces`);
  },
};

const onOrOff = (usage: string): OwnFlag<boolean> => ({
  kind: 'bool',
  usage,
  parse: (text) => text === 'true',
});

/** Parses the value of `--auth` as JSON. `startCluster` validates the fields later. */
const AUTH: OwnFlag<ClusterFlags['auth']> = {
  usage:
    'enable authentication, with root:root or --auth=\'{"rootPassword": …, "users": …}\'; ' +
    'sets ETCD_USERNAME, ETCD_PASSWORD and ETCDCTL_USER',
  implied: 'true',
  parse(text) {
    try {
      return JSON.parse(text);
    } catch {
      throw usageError('--auth takes JSON such as {"rootPassword": "secret"}, or no value');
    }
  },
};

export function syntaxOf(use: string, long: string): Syntax<ClusterFlags> {
  return {
    use,
    long: `${long}\nServer flags (see ${programName()} --help) apply to every member.`,
    ownFlags: {
      ...KIT_FLAGS,
      etcd: anyText(
        'run this etcd program as the members (default ETCD_NODE_PROGRAM); sets ETCD_NODE_PROGRAM',
      ),
      members: wholeNumber(1, 9, 'number of members, up to 9 (default 1)'),
      port: wholeNumber(
        0,
        65_535,
        "the first member's client port; others take the next free ones",
      ),
      env: ENV,
      'omit-env': OMIT_ENV,
      tls: onOrOff('use a generated certificate; sets ETCD_CACERT and ETCDCTL_CACERT'),
      auth: AUTH,
      control: onOrOff(
        'serve the control API, with these flags as the defaults of its stores; ' +
          'sets ETCD_CONTROL_URL, ETCD_CONTROL_TOKEN and ETCD_CONTROL_CLUSTER',
      ),
      time: oneOf(
        ['real', 'manual'],
        'real (default), or manual to stop the clock until the control API advances it',
      ),
      downtime: anyText('how long a member is down in a restart (default as long as etcd takes)'),
      'unhit-faults': oneOf(VERDICTS, 'what to do if a fault is never hit: fail (default), ignore'),
      'skipped-outages': oneOf(
        VERDICTS,
        'what to do if an outage passes in manual time while a client runs in real time: ' +
          'fail (default), ignore',
      ),
      'control-port': wholeNumber(
        0,
        65_535,
        'port of the control API (default the first of --ports, or a free one)',
      ),
      'control-token': TOKEN,
      'max-stores': wholeNumber(
        1,
        10_000,
        `stores and clusters open at once (default ${STORES_MAX})`,
      ),
      host: anyText('IPv4 address for clients and the control API (default 127.0.0.1)'),
      'advertise-host': anyText(
        'the host in all URLs, for clients outside a container; --host may then be 0.0.0.0',
      ),
      ports: anyText('the ports for members and links, as FIRST-LAST, to publish from a container'),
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

/**
 * Starts a temporary cluster, runs `use` with its environment variables, and then closes it. If `use`
 * returns 0, it throws for the faults of the stores left open that have tested nothing.
 */
export async function withCluster(
  { own, options }: Arguments<ClusterFlags>,
  positionals: readonly string[],
  use: (variables: Variables, cluster: EtcdCluster) => Promise<number>,
): Promise<number> {
  const {
    etcd: program,
    members = 1,
    port: clientPort = 0,
    env = {},
    'omit-env': omitted = [],
    control,
    'control-port': port,
    'max-stores': storesMax,
    'control-token': token,
    ...kit
  } = withControlPort(own);
  if (positionals.length > 0) {
    throw usageError(`unexpected argument ${positionals[0]}; a seed file goes after --seed`);
  }
  if (!control && (kit.time === 'manual' || port !== undefined || storesMax !== undefined)) {
    throw usageError('--time manual, --control-port and --max-stores need --control');
  }
  if (!control && token !== undefined) throw usageError('--control-token needs --control');
  const defaults = {
    behaveAs: '3.7' as const,
    ...options,
    ...kitOptionsOf(kit),
    ...(program !== undefined && { program }),
    keepAlive: true,
    ...(control ? { onFatal, keepLog: true } : {}),
  };
  let code = 0;
  try {
    await using cluster = await startAt(clientPort, members, defaults);
    const server = control ? await import('../control/server.ts') : null;
    await using api = await server?.startControl({ defaults, port, token, storesMax, startThread });
    const reached = api ? { url: api.url, token: api.token, path: api.adopt(cluster) } : null;
    code = await use(variablesOf(cluster, reached, { env, omitted }), cluster);
  } catch (error) {
    if (code === 0 || !(error instanceof UnhitFaultError)) throw error;
  }
  return code;
}

/** Starts the cluster with its first member on `port`, or on any free port if that is 0. */
async function startAt(port: number, size: number, options: ClusterOptions): Promise<EtcdCluster> {
  if (port === 0) return startCluster(size, options);
  if (options.ports !== undefined) throw usageError('--port and --ports exclude each other');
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
    throw usageError('--control-port must be the first port of --ports, or outside that range');
  if (first === last) throw usageError('--ports needs at least two ports with --control');
  return { ...own, 'control-port': port, ports: `${first + 1}-${last}` };
}

/** Runs `serve` in a thread, where it takes its stores from the control API of this one. */
function startThread(workerData: LaneOptions): Worker {
  const options = { workerData, argv: ['serve'] };
  // Bun has no such module.
  const sea = process.getBuiltinModule('node:sea');
  if (!sea?.isSea()) return new Worker(new URL('./etcd.cjs', import.meta.url), options);
  // A thread of the single executable has to mount the program's files first.
  const execArgv = ['--experimental-vfs', '--no-warnings'];
  return new Worker(sea.getAsset('thread.cjs', 'utf8'), { ...options, execArgv, eval: true });
}
