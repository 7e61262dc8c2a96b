/** The `lease` commands: grant, revoke, timetolive, list and keep-alive. */

import type { LeaseId } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import type { LeaseKeepAliveResponse, ResponseHeader } from '../../codec/gen/etcdserverpb.ts';
import { goQuoteBytes } from '../../config/go-text.ts';
import { systemClock } from '../../platform/clock.ts';
import { type Call, type Command, CommandError, Exit } from '../commands/command.ts';
import { isSet } from '../commands/flags.ts';
import { type Cluster, type FailureOptions, withCluster } from './cluster.ts';
import { goJsonObject, goJsonString } from './go-json.ts';
import { KEYS } from './groups.ts';
import { decimalOf, revisionOf, signedHexOf } from './numbers.ts';
import {
  type Formatters,
  headerFields,
  headerJson,
  headerWire,
  isHex,
  message,
  paddedHex,
  show,
} from './output.ts';

const badArgs = (problem: string): CommandError => new CommandError(Exit.BAD_ARGS, problem);
/** Some of etcdctl's lease commands exit with the "bad connection" code for any failed RPC. */
const AS_BAD_CONNECTION: FailureOptions = { exitCode: Exit.BAD_CONNECTION };

function leaseOf({ args }: Call, problem: string): LeaseId {
  const [word] = args;
  if (args.length !== 1 || word === undefined) throw badArgs(problem);
  const id = signedHexOf(word);
  if (typeof id === 'string') throw badArgs(`bad lease ID arg (${id}), expecting ID in Hex`);
  return id as LeaseId;
}

/**
 * The Go client's lease responses embed the header struct. Their JSON therefore has the header's
 * fields at the top level, and their protobuf output is only the header.
 */
function leaseFormats(
  header: ResponseHeader | null,
  more: Readonly<Record<string, string | undefined>>,
): Pick<Formatters, 'json' | 'protobuf'> {
  return {
    json: () => {
      const own = goJsonObject(more).slice(1);
      const inherited = headerJson(header).slice(0, -1);
      return inherited === '{' ? `{${own}` : `${inherited},${own}`;
    },
    protobuf: () => headerWire(header),
  };
}

function idField(id: bigint, call: Call): string {
  return `"ID" : ${isHex(call) ? paddedHex(id) : id}\n`;
}

const grantCommand: Command = {
  use: 'grant <ttl>',
  short: 'Creates leases',
  run(given) {
    const [word] = given.args;
    if (given.args.length !== 1 || word === undefined) {
      throw badArgs('lease grant command needs TTL argument');
    }
    const ttl = decimalOf(word);
    if (typeof ttl === 'string') throw badArgs(`bad TTL (${ttl})`);
    const failing = { formatMessage: (text: string) => `failed to grant lease (${text})` };
    return withCluster(
      given,
      async (cluster) => {
        const { call } = cluster;
        const request = { ttl: revisionOf(String(ttl)) };
        const response = await cluster.client().rpc.leaseGrant(request);
        const { header, id, ttl: granted, error } = response;
        show(call, {
          ...leaseFormats(header, {
            ID: String(id),
            TTL: String(granted),
            Error: goJsonString(error),
          }),
          simple: () => [`lease ${paddedHex(id)} granted with TTL(${granted}s)\n`],
          fields: () => [
            headerFields(header, isHex(call)),
            idField(id, call),
            `"TTL" : ${granted}\n`,
          ],
        });
      },
      failing,
    );
  },
};

const revokeCommand: Command = {
  use: 'revoke <leaseID>',
  short: 'Revokes leases',
  run(given) {
    const id = leaseOf(given, 'lease revoke command needs 1 argument');
    const failing = { formatMessage: (text: string) => `failed to revoke lease (${text})` };
    return withCluster(
      given,
      async (cluster) => {
        const { call } = cluster;
        const response = await cluster.client().rpc.leaseRevoke({ id });
        const { json } = message('LeaseRevoke', response);
        show(call, {
          ...(json === undefined ? {} : { json }),
          simple: () => [`lease ${paddedHex(id)} revoked\n`],
          fields: () => [headerFields(response.header, isHex(call))],
        });
      },
      failing,
    );
  },
};

const timeToLiveCommand: Command = {
  use: 'timetolive <leaseID> [options]',
  short: 'Get lease information',
  flags: [isSet('keys', 'Get keys attached to this lease')],
  run(given) {
    const id = leaseOf(given, 'lease timetolive command needs lease ID as argument');
    return withCluster(
      given,
      async (cluster) => {
        const { call } = cluster;
        const withKeys = call.isSet('keys');
        const response = await cluster.client().rpc.leaseTimeToLive({ id, keys: withKeys });
        const { header, ttl, grantedTtl, keys } = response;
        const encoded = keys.map((key) => `"${Buffer.from(key, 'latin1').toString('base64')}"`);
        const attached = Buffer.from(`, attached keys([${keys.join(' ')}])`, 'latin1');
        const left = `granted with TTL(${grantedTtl}s), remaining(${ttl}s)`;
        const isExpired = grantedTtl === 0 && ttl === -1;
        show(call, {
          ...leaseFormats(header, {
            id: String(response.id),
            ttl: String(ttl),
            'granted-ttl': String(grantedTtl),
            keys: keys.length === 0 ? 'null' : `[${encoded.join(',')}]`,
          }),
          simple: () => [
            `lease ${paddedHex(response.id)} ${isExpired ? 'already expired' : left}`,
            withKeys && !isExpired ? attached : '',
            '\n',
          ],
          fields: () => [
            headerFields(header, isHex(call)),
            idField(response.id, call),
            `"TTL" : ${ttl}\n"GrantedTTL" : ${grantedTtl}\n`,
            ...keys.map((key) => `"Key" : ${goQuoteBytes(key)}\n`),
          ],
        });
      },
      AS_BAD_CONNECTION,
    );
  },
};

const listCommand: Command = {
  use: 'list',
  short: 'List all active leases',
  run: (given) =>
    withCluster(
      given,
      async (cluster) => {
        const { call } = cluster;
        const { header, leases } = await cluster.client().rpc.leaseLeases();
        const objects = leases.map(({ id }) => `{"id":${id}}`);
        show(call, {
          ...leaseFormats(header, { leases: `[${objects.join(',')}]` }),
          simple: () => [
            `found ${leases.length} leases\n`,
            ...leases.map(({ id }) => `${paddedHex(id)}\n`),
          ],
          fields: () => [
            headerFields(header, isHex(call)),
            ...leases.map(({ id }) => idField(id, call)),
          ],
        });
      },
      AS_BAD_CONNECTION,
    ),
};

const RENEWALS_PER_TTL = 3;
const RETRY_MS = 500;

const keepAliveCommand: Command = {
  use: 'keep-alive [options] <leaseID>',
  short: 'Keeps leases alive (renew)',
  flags: [
    isSet(
      'once',
      'Resets the keep-alive time to its original value and cobrautl.Exits immediately',
    ),
  ],
  run(given) {
    const id = leaseOf(given, 'lease keep-alive command needs lease ID as argument');
    return withCluster(given, (cluster) => keepAlive(cluster, id), AS_BAD_CONNECTION);
  },
};

async function keepAlive(cluster: Cluster, id: LeaseId): Promise<void> {
  const { call } = cluster;
  const connection = cluster.connection();
  const { rpc } = cluster.client();
  const printRenewal = (response: LeaseKeepAliveResponse): void => {
    const { header, ttl } = response;
    show(call, {
      ...leaseFormats(header, { ID: String(response.id), TTL: String(ttl) }),
      simple: () => [`lease ${paddedHex(response.id)} keepalived with TTL(${ttl})\n`],
      fields: () => [
        headerFields(header, isHex(call)),
        idField(response.id, call),
        `"TTL" : ${ttl}\n`,
      ],
    });
  };
  // etcd: the first renewal may take a second more than --dial-timeout.
  const firstMs = Math.max(cluster.timeoutMs, Number(call.flag('dial-timeout')) + 1000);
  /** When the lease expires; 0 before the first renewal. Failed renewals are retried until then. */
  let expiresAt = 0;
  for (;;) {
    const sentAt = systemClock.monotonic();
    // One attempt must leave time for another before the lease expires.
    const halfLeftMs = Math.max(RETRY_MS, (expiresAt - sentAt) / 2);
    const timeoutMs = expiresAt === 0 ? firstMs : Math.min(halfLeftMs, cluster.timeoutMs);
    let response: LeaseKeepAliveResponse;
    try {
      response = await rpc.leaseKeepAlive({ id }, { timeoutMs });
    } catch (error) {
      if (!(error instanceof ClientError) || expiresAt === 0) throw error;
      if (systemClock.monotonic() > expiresAt) break;
      await connection.pause(RETRY_MS);
      continue;
    }
    const { ttl } = response;
    expiresAt = sentAt + ttl * 1000;
    if (ttl > 0) printRenewal(response);
    if (call.isSet('once')) {
      if (ttl > 0) return;
      throw new CommandError(Exit.BAD_CONNECTION, 'etcdserver: requested lease not found');
    }
    if (ttl <= 0) break;
    await connection.pause((ttl * 1000) / RENEWALS_PER_TTL);
  }
  if (call.flag('write-out') === 'simple') {
    call.out(`lease ${paddedHex(id)} expired or revoked.\n`);
  }
}

export const leaseCommand: Command = {
  use: 'lease <subcommand>',
  short: 'Lease related commands. Use `etcdctl lease --help` to see subcommands',
  long: 'Lease related commands',
  group: KEYS,
  commands: [grantCommand, revokeCommand, timeToLiveCommand, listCommand, keepAliveCommand],
};
