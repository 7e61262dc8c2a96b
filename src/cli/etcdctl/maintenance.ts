/** The `endpoint`, `defrag`, `alarm` and `downgrade` commands. */

import { errors } from '../../base/errors.ts';
import { hexId } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import {
  AlarmAction,
  type AlarmMember,
  type AlarmResponse,
  AlarmType,
  DowngradeAction,
  type HashKVResponse,
  type StatusResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { goQuote } from '../../config/go-text.ts';
import { goDuration } from '../../go-forms/duration.ts';
import { humanBytes } from '../../go-forms/human-bytes.ts';
import { systemClock } from '../../platform/clock.ts';
import { type Call, type Command, CommandError, Exit } from '../commands/command.ts';
import { int } from '../commands/flags.ts';
import { type Cluster, withCluster } from './cluster.ts';
import { clusterFlag } from './flags.ts';
import { goJson, goJsonObject, goJsonString } from './go-json.ts';
import { MAINTENANCE } from './groups.ts';
import { AUTHENTICATE, NO_SPACE } from './hints.ts';
import { revisionOf } from './numbers.ts';
import { headerFields, isHex, message, show, wireOf } from './output.ts';

const badArgs = (problem: string): CommandError => new CommandError(Exit.BAD_ARGS, problem);

/** Returns the configured endpoints or, with `--cluster`, all members' advertised client URLs. */
async function endpointsOf(cluster: Cluster): Promise<readonly string[]> {
  const { call, endpoints } = cluster;
  if (!call.isSet('cluster')) return endpoints;
  try {
    const { members } = await cluster.client().rpc.memberList({ linearizable: true });
    return members.flatMap(({ clientUrls }) => clientUrls);
  } catch (error) {
    throw cluster.toCommandError(error, {
      formatMessage: (text) => `failed to fetch endpoints from etcd cluster member list: ${text}`,
    });
  }
}

/** Queries the endpoints in sequence, and prints each failure as it occurs. */
async function queryEndpoints<T>(
  cluster: Cluster,
  what: string,
  ask: (endpoint: string) => Promise<T>,
): Promise<{ readonly responses: readonly (readonly [string, T])[]; readonly lastError: string }> {
  const responses: (readonly [string, T])[] = [];
  let lastError = '';
  for (const endpoint of await endpointsOf(cluster)) {
    try {
      responses.push([endpoint, await ask(endpoint)]);
    } catch (error) {
      if (!(error instanceof ClientError)) throw error;
      lastError = cluster.logFailure(error);
      cluster.call.err(`Failed to get the ${what} of endpoint ${endpoint} (${lastError})\n`);
    }
  }
  return { responses, lastError };
}

interface Health {
  readonly endpoint: string;
  readonly health: boolean;
  readonly took: string;
  readonly error: string;
}

const healthCommand: Command = {
  use: 'health',
  short: 'Checks the healthiness of endpoints specified in `--endpoints` flag',
  run: (given) =>
    withCluster(given, async (cluster) => {
      const { call } = cluster;
      const endpoints = await endpointsOf(cluster);
      // Results are listed in order of completion.
      const found: Health[] = [];
      await Promise.all(
        endpoints.map(async (endpoint) => {
          found.push(await healthOf(cluster, endpoint));
        }),
      );
      const rows = found.map(({ endpoint, health, took, error }) => [
        endpoint,
        String(health),
        took,
        error,
      ]);
      const sick = found.filter(({ error }) => error !== '');
      if (call.flag('write-out') === 'simple') {
        for (const { endpoint, error } of sick) {
          call.err(`${endpoint} is unhealthy: failed to commit proposal: ${error}\n`);
        }
      }
      show(call, {
        simple: () =>
          found
            .filter(({ error }) => error === '')
            .map(
              ({ endpoint, took }) =>
                `${endpoint} is healthy: successfully committed proposal: took = ${took}\n`,
            ),
        fields: () =>
          rows.map(
            ([endpoint = '', health, took, error]) =>
              `"Endpoint" : ${goQuote(endpoint)}\n"Health" : ${health}\n"Took" : ${took}\n` +
              `"Error" : ${error}\n\n`,
          ),
        table: () => ({ columns: ['endpoint', 'health', 'took', 'error'], rows }),
        json: () =>
          listOf(
            found.map(({ endpoint, health, took, error }) =>
              goJsonObject({
                endpoint: goJsonString(endpoint),
                health: String(health),
                took: goJsonString(took),
                error: error === '' ? undefined : goJsonString(error),
              }),
            ),
          ),
      });
      if (sick.length > 0) throw new CommandError(Exit.ERROR, 'unhealthy cluster');
    }),
};

/** An endpoint is healthy if it serves a linearizable read (so has a quorum) and lists no alarm. */
async function healthOf(cluster: Cluster, endpoint: string): Promise<Health> {
  const { rpc } = cluster.client([endpoint]);
  const since = systemClock.monotonic();
  let error = '';
  try {
    await rpc.range({ key: 'health' });
  } catch (thrown) {
    if (!(thrown instanceof ClientError)) throw thrown;
    // "Permission denied" still counts as healthy, since the member processed the read.
    const text = cluster.logFailure(thrown, 'client');
    if (!thrown.is(errors.permissionDenied)) error = text;
    if (thrown.method === AUTHENTICATE) return { endpoint, health: false, took: '', error };
  }
  const took = goDuration(systemClock.monotonic() - since);
  if (error === '') error = await alarmsOf(cluster, rpc);
  return { endpoint, health: error === '', took, error };
}

async function alarmsOf(cluster: Cluster, rpc: ReturnType<Cluster['client']>['rpc']) {
  try {
    const { alarms } = await rpc.alarm({ action: AlarmAction.GET });
    if (alarms.length === 0) return '';
    if (alarms.some(({ alarm }) => alarm === AlarmType.NOSPACE)) cluster.hint(NO_SPACE);
    return `Active Alarm(s): ${alarms.map(({ alarm }) => `${alarmName(alarm)} `).join('')}`;
  } catch (error) {
    if (!(error instanceof ClientError)) throw error;
    cluster.logFailure(error, 'client');
    return 'Unable to fetch the alarm list';
  }
}

function alarmName(type: number): string {
  return Object.entries(AlarmType).find(([, value]) => value === type)?.[0] ?? 'UNKNOWN';
}

/** Builds a JSON array. An empty one is `null`, as Go prints a nil slice. */
function listOf(objects: readonly string[]): string {
  return objects.length === 0 ? 'null' : `[${objects.join(',')}]`;
}

const statusCommand: Command = {
  use: 'status',
  short: 'Prints out the status of endpoints specified in `--endpoints` flag',
  long:
    'When --write-out is set to simple, this command prints out comma-separated status lists ' +
    'for each endpoint.\n' +
    'The items in the lists are endpoint, ID, version, db size, is leader, is learner, ' +
    'raft term, raft index, raft applied index, errors.\n',
  run: (given) =>
    withCluster(given, async (cluster) => {
      const { call } = cluster;
      const { responses, lastError } = await queryEndpoints(cluster, 'status', (endpoint) =>
        cluster.client([endpoint]).rpc.status(),
      );
      const rows = responses.map(([endpoint, status]) => statusRow(endpoint, status));
      show(call, {
        simple: () => rows.map((row) => `${row.join(', ')}\n`),
        fields: () =>
          responses.map(([endpoint, status]) => statusFields(endpoint, status, isHex(call))),
        table: () => ({ columns: STATUS_COLUMNS, rows }),
        json: () =>
          listOf(
            responses.map(([endpoint, status]) =>
              goJsonObject({
                Endpoint: goJsonString(endpoint),
                Status: goJson('etcdserverpb.StatusResponse', wireOf('Status', status)),
              }),
            ),
          ),
      });
      if (lastError !== '') throw new CommandError(Exit.ERROR, '');
    }),
};

const STATUS_COLUMNS = [
  'endpoint',
  'ID',
  'version',
  'storage version',
  'db size',
  'in use',
  'percentage not in use',
  'quota',
  'is leader',
  'is learner',
  'raft term',
  'raft index',
  'raft applied index',
  'errors',
  'downgrade target version',
  'downgrade enabled',
];

function statusRow(endpoint: string, status: StatusResponse): readonly string[] {
  const { dbSize, dbSizeInUse, leader, downgradeInfo } = status;
  const memberId = status.header?.memberId ?? 0n;
  // etcd's etcdctl panics with a division by zero if `dbSize` is 0.
  const inUse = dbSize === 0 ? 100 : Math.floor((dbSizeInUse * 100) / dbSize);
  return [
    endpoint,
    hexId(memberId),
    status.version,
    status.storageVersion,
    humanBytes(dbSize),
    humanBytes(dbSizeInUse),
    `${100 - inUse}%`,
    humanBytes(status.dbSizeQuota),
    String(leader === memberId),
    String(status.isLearner),
    String(status.raftTerm),
    String(status.raftIndex),
    String(status.raftAppliedIndex),
    status.errors.join(', '),
    downgradeInfo?.targetVersion ?? '',
    String(downgradeInfo?.enabled ?? false),
  ];
}

function statusFields(endpoint: string, status: StatusResponse, hex: boolean): string {
  const { downgradeInfo } = status;
  return [
    headerFields(status.header, hex),
    `"Version" : ${goQuote(status.version)}\n`,
    `"StorageVersion" : ${goQuote(status.storageVersion)}\n`,
    `"DBSize" : ${status.dbSize}\n`,
    `"DBSizeInUse" : ${status.dbSizeInUse}\n`,
    `"DBSizeQuota" : ${status.dbSizeQuota}\n`,
    `"Leader" : ${status.leader}\n`,
    `"IsLearner" : ${status.isLearner}\n`,
    `"RaftIndex" : ${status.raftIndex}\n`,
    `"RaftAppliedIndex" : ${status.raftAppliedIndex}\n`,
    `"Errors" : [${status.errors.join(' ')}]\n`,
    `"Endpoint" : ${goQuote(endpoint)}\n`,
    `"DowngradeTargetVersion" : ${goQuote(downgradeInfo?.targetVersion ?? '')}\n`,
    `"DowngradeEnabled" : ${downgradeInfo?.enabled ?? false}\n\n`,
  ].join('');
}

const hashKvCommand: Command = {
  use: 'hashkv',
  short: 'Prints the KV history hash for each endpoint in --endpoints',
  flags: [int('rev', 'maximum revision to hash (default: latest revision)')],
  run: (given) =>
    withCluster(given, async (cluster) => {
      const { call } = cluster;
      const revision = revisionOf(call.flag('rev'));
      const { responses, lastError } = await queryEndpoints(cluster, 'hash', (endpoint) =>
        cluster.client([endpoint]).rpc.hashKV({ revision }),
      );
      const rows = responses.map(([endpoint, { hash, hashRevision }]) => [
        endpoint,
        String(hash),
        String(hashRevision),
      ]);
      const fields = ([endpoint, response]: readonly [string, HashKVResponse]): string =>
        `${headerFields(response.header, isHex(call))}"Endpoint" : ${goQuote(endpoint)}\n` +
        `"Hash" : ${response.hash}\n"HashRevision" : ${response.hashRevision}\n\n`;
      show(call, {
        simple: () => rows.map((row) => `${row.join(', ')}\n`),
        fields: () => responses.map(fields),
        table: () => ({ columns: ['endpoint', 'hash', 'hash_revision'], rows }),
        json: () =>
          listOf(
            responses.map(([endpoint, response]) =>
              goJsonObject({
                Endpoint: goJsonString(endpoint),
                HashKV: goJson('etcdserverpb.HashKVResponse', wireOf('HashKV', response)),
              }),
            ),
          ),
      });
      if (lastError !== '') throw new CommandError(Exit.ERROR, lastError);
    }),
};

export const endpointCommand: Command = {
  use: 'endpoint <subcommand>',
  short: 'Endpoint related commands. Use `etcdctl endpoint --help` to see subcommands',
  long: 'Endpoint related commands',
  group: MAINTENANCE,
  sharedFlags: [clusterFlag],
  commands: [healthCommand, statusCommand, hashKvCommand],
};

export const defragCommand: Command = {
  use: 'defrag',
  short: 'Defragments the storage of the etcd members with given endpoints',
  group: MAINTENANCE,
  flags: [clusterFlag],
  run: (given) =>
    withCluster(given, async (cluster) => {
      const { out, err } = cluster.call;
      let failures = 0;
      for (const endpoint of await endpointsOf(cluster)) {
        const since = systemClock.monotonic();
        const took = (): string => `took ${goDuration(systemClock.monotonic() - since)}`;
        try {
          await cluster.client([endpoint]).rpc.defragment();
          out(`Finished defragmenting etcd member[${endpoint}]. ${took()}\n`);
        } catch (error) {
          if (!(error instanceof ClientError)) throw error;
          failures++;
          const time = took();
          const text = cluster.logFailure(error);
          err(`Failed to defragment etcd member[${endpoint}]. ${time}. (${text})\n`);
        }
      }
      if (failures > 0) throw new CommandError(Exit.ERROR, '');
    }),
};

function showAlarms(call: Call, response: AlarmResponse): void {
  const { header, alarms } = response;
  show(call, {
    ...message('Alarm', response),
    simple: () => alarms.map((alarm) => `${alarmText(alarm)}\n`),
    fields: () => [
      headerFields(header, isHex(call)),
      ...alarms.map(({ memberId, alarm }) => {
        const id = isHex(call) ? hexId(memberId) : memberId;
        return `"MemberID" : ${id}\n"AlarmType" : ${alarmName(alarm)}\n\n`;
      }),
    ],
  });
}

function alarmText({ memberId, alarm }: AlarmMember): string {
  return `memberID:${memberId} alarm:${alarmName(alarm)}`;
}

const alarmListCommand: Command = {
  use: 'list',
  short: 'Lists all alarms',
  run(given) {
    if (given.args.length > 0) throw badArgs('alarm list command accepts no arguments');
    return withCluster(given, async (cluster) => {
      const { rpc } = cluster.client();
      showAlarms(cluster.call, await rpc.alarm({ action: AlarmAction.GET }));
    });
  },
};

const alarmDisarmCommand: Command = {
  use: 'disarm',
  short: 'Disarms all alarms',
  run(given) {
    if (given.args.length > 0) throw badArgs('alarm disarm command accepts no arguments');
    return withCluster(given, async (cluster) => {
      const { rpc } = cluster.client();
      const alarms: AlarmMember[] = [];
      for (const alarm of (await rpc.alarm({ action: AlarmAction.GET })).alarms) {
        const request = { ...alarm, action: AlarmAction.DEACTIVATE };
        alarms.push(...(await rpc.alarm(request)).alarms);
      }
      showAlarms(cluster.call, { header: null, alarms });
    });
  },
};

export const alarmCommand: Command = {
  use: 'alarm <subcommand>',
  short: 'Alarm related commands. Use `etcdctl alarm --help` to see subcommands',
  long: 'Alarm related commands',
  group: MAINTENANCE,
  commands: [alarmDisarmCommand, alarmListCommand],
};

function downgrade(name: 'validate' | 'enable' | 'cancel', short: string): Command {
  const action = {
    validate: DowngradeAction.VALIDATE,
    enable: DowngradeAction.ENABLE,
    cancel: DowngradeAction.CANCEL,
  }[name];
  return {
    use: name === 'cancel' ? name : `${name} <TARGET_VERSION>`,
    short,
    run(given) {
      const [version = '', ...more] = name === 'cancel' ? [] : given.args;
      if (name !== 'cancel' && given.args.length === 0) {
        throw badArgs('TARGET_VERSION not provided');
      }
      if (more.length > 0) throw badArgs('too many arguments');
      if (name !== 'cancel' && version === '') throw badArgs('target version not provided');
      return withCluster(given, async (cluster) => {
        const response = await cluster.client().rpc.downgrade({ action, version });
        const text = `Downgrade ${name} success, cluster version ${response.version}\n`;
        show(cluster.call, { ...message('Downgrade', response), simple: () => [text] });
      });
    },
  };
}

export const downgradeCommand: Command = {
  use: 'downgrade <TARGET_VERSION>',
  short: 'Downgrade related commands. Use `etcdctl downgrade --help` to see subcommands',
  long: 'Downgrade related commands',
  group: MAINTENANCE,
  commands: [
    downgrade('validate', 'Validate downgrade capability before starting downgrade'),
    downgrade('enable', 'Start a downgrade action to cluster'),
    downgrade('cancel', 'Cancel the ongoing downgrade action to cluster'),
  ],
};
