/** The `member` and `move-leader` commands. */

import { hexId, type MemberId } from '../../base/types.ts';
import { ValueError } from '../../base/value-error.ts';
import { replaceAtLeader } from '../../client/member-replace.ts';
import type { Member, MemberListResponse, ResponseHeader } from '../../codec/gen/etcdserverpb.ts';
import { goQuote } from '../../config/go-text.ts';
import { checkUrl } from '../../config/url.ts';
import { type Call, type Command, CommandError, Exit } from '../commands/command.ts';
import { isSet, text } from '../commands/flags.ts';
import type { Table } from '../commands/table.ts';
import { withCluster } from './cluster.ts';
import { MAINTENANCE } from './groups.ts';
import { isSerializable } from './keys.ts';
import { hexOf } from './numbers.ts';
import { type Formatters, headerFields, isHex, message, show, spacedHex } from './output.ts';

const badArgs = (problem: string): CommandError => new CommandError(Exit.BAD_ARGS, problem);

function memberOf({ args }: Call): MemberId {
  const [word] = args;
  if (args.length !== 1 || word === undefined) throw badArgs('member ID is not provided');
  const id = hexOf(word);
  if (typeof id === 'string') throw badArgs(`bad member ID arg (${id}), expecting ID in Hex`);
  return id as MemberId;
}

function peerUrlsOf(call: Call): readonly string[] {
  const urls = call.flag('peer-urls');
  if (urls === '') throw badArgs('member peer urls not provided');
  return urls.split(',');
}

/** Like etcd's client, validates peer URLs before sending them, with the server's messages. */
function checkUrls(urls: readonly string[]): void {
  try {
    for (const url of urls) checkUrl(url.trim());
  } catch (error) {
    if (!(error instanceof ValueError)) throw error;
    throw new CommandError(Exit.ERROR, error.message);
  }
}

function clusterOf(header: ResponseHeader | null): string {
  return spacedHex(header?.clusterId ?? 0n);
}

const addCommand: Command = {
  use: 'add <memberName> [options]',
  short: 'Adds a member into the cluster',
  flags: [
    text('peer-urls', '', 'comma separated peer URLs for the new member.'),
    isSet('learner', 'indicates if the new member is raft learner'),
  ],
  run(given) {
    const [name, ...more] = given.args;
    if (name === undefined) throw badArgs('member name not provided');
    if (more.length > 0) {
      const urls = given.args.filter((arg) => arg.toLowerCase().startsWith('http'));
      const meant = urls.map((url) => `, did you mean --peer-urls=${url}`);
      throw badArgs(`too many arguments${meant.join('')}`);
    }
    const peerUrls = peerUrlsOf(given);
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      checkUrls(peerUrls);
      const isLearner = call.isSet('learner');
      const response = await cluster.client().rpc.memberAdd({ peerUrls, isLearner });
      const { header, member, members } = response;
      const id = member?.id ?? (0n as MemberId);
      const role = member?.isLearner === true ? ' as learner ' : ' ';
      const initialCluster = members.flatMap((one) =>
        one.peerUrls.map((url) => `${one.id === id ? name : one.name}=${url}`),
      );
      show(call, {
        ...message('MemberAdd', response, isHex(call)),
        simple: () => [
          `Member ${spacedHex(id)} added${role}to cluster ${clusterOf(header)}\n`,
          `\nETCD_NAME=${goQuote(name)}\n`,
          `ETCD_INITIAL_CLUSTER=${goQuote(initialCluster.join(','))}\n`,
          `ETCD_INITIAL_ADVERTISE_PEER_URLS=${goQuote(call.flag('peer-urls'))}\n`,
          'ETCD_INITIAL_CLUSTER_STATE="existing"\n',
        ],
      });
    });
  },
};

const removeCommand: Command = {
  use: 'remove <memberID>',
  short: 'Removes a member from the cluster',
  run(given) {
    const id = memberOf(given);
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      const response = await cluster.client().rpc.memberRemove({ id });
      show(call, {
        ...message('MemberRemove', response, isHex(call)),
        simple: () => [
          `Member ${spacedHex(id)} removed from cluster ${clusterOf(response.header)}\n`,
        ],
      });
    });
  },
};

const updateCommand: Command = {
  use: 'update <memberID> [options]',
  short: 'Updates a member in the cluster',
  flags: [text('peer-urls', '', 'comma separated peer URLs for the updated member.')],
  run(given) {
    const id = memberOf(given);
    const peerUrls = peerUrlsOf(given);
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      checkUrls(peerUrls);
      const response = await cluster.client().rpc.memberUpdate({ id, peerUrls });
      show(call, {
        ...message('MemberUpdate', response, isHex(call)),
        simple: () => [
          `Member ${spacedHex(id)} updated in cluster ${clusterOf(response.header)}\n`,
        ],
      });
    });
  },
};

const promoteCommand: Command = {
  use: 'promote <memberID>',
  short: 'Promotes a non-voting member in the cluster',
  long: 'Promotes a non-voting learner member to a voting one in the cluster.\n',
  run(given) {
    const id = memberOf(given);
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      const response = await cluster.client().rpc.memberPromote({ id });
      show(call, {
        ...message('MemberPromote', response, isHex(call)),
        simple: () => [
          `Member ${spacedHex(id)} promoted in cluster ${clusterOf(response.header)}\n`,
        ],
      });
    });
  },
};

const listCommand: Command = {
  use: 'list',
  short: 'Lists all members in the cluster',
  long:
    'When --write-out is set to simple, this command prints out comma-separated member lists ' +
    'for each endpoint.\n' +
    'The items in the lists are ID, Status, Name, Peer Addrs, Client Addrs, Is Learner.\n',
  flags: [text('consistency', 'l', 'Linearizable(l) or Serializable(s)')],
  run(given) {
    const linearizable = !isSerializable(given.flag('consistency'));
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      const response = await cluster.client().rpc.memberList({ linearizable });
      show(call, listFormats(response, isHex(call)));
    });
  },
};

const replaceCommand: Command = {
  use: 'replace <voter> <learner>',
  needsFullName: true,
  short: 'Replaces a voting member with a learner in one change',
  long:
    'Promotes a learner and removes a voting member in one change. Each is given by its ID or name.\n' +
    'All members must respond and run etcd-node, and the learner must have caught up.\n',
  run(given) {
    const [voter, learner, ...more] = given.args;
    if (!voter || !learner || more.length > 0)
      throw badArgs('member replace needs a voter and a learner, each as an ID or a name');
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      const connection = cluster.connection();
      const { members } = await cluster.clientOf(connection).rpc.memberList({ linearizable: true });
      const voterId = resolve(members, voter, 'voter');
      const learnerId = resolve(members, learner, 'learner');
      const response = await replaceAtLeader(connection, { voterId, learnerId });
      const ids = `${spacedHex(voterId)} replaced by ${spacedHex(learnerId)}`;
      show(call, {
        ...listFormats(response, isHex(call)),
        simple: () => [`Member ${ids} in cluster ${clusterOf(response.header)}\n`],
      });
    });
  },
};

/** Resolves a name or an ID. The role decides if a learner has the name of its predecessor. */
function resolve(members: readonly Member[], word: string, role: 'voter' | 'learner'): MemberId {
  const named = members.filter(({ name }) => name === word);
  const fitting = named.filter(({ isLearner }) => isLearner === (role === 'learner'));
  if (fitting.length > 1) throw badArgs(`several ${role}s are named ${goQuote(word)}; give the ID`);
  const id = (fitting[0] ?? named[0])?.id ?? hexOf(word);
  if (typeof id !== 'string') return id as MemberId;
  const cause = role === 'voter' ? 'have been replaced already' : 'not have started yet';
  throw new CommandError(
    Exit.ERROR,
    `no member is named ${goQuote(word)}; it may ${cause}. Run "etcdctl member list" to check`,
  );
}

function listFormats(response: MemberListResponse, hex: boolean): Formatters {
  const table = memberTable(response);
  return {
    ...message('MemberList', response, hex),
    simple: () => table.rows.map((row) => `${row.join(', ')}\n`),
    fields: () => [
      headerFields(response.header, hex),
      ...response.members.map((member) => memberFields(member, hex)),
    ],
    table: () => table,
  };
}

function memberTable({ members }: MemberListResponse): Table {
  return {
    columns: ['ID', 'Status', 'Name', 'Peer Addrs', 'Client Addrs', 'Is Learner'],
    rows: members.map(({ id, name, peerUrls, clientUrls, isLearner }) => [
      hexId(id),
      name === '' ? 'unstarted' : 'started',
      name,
      peerUrls.join(','),
      clientUrls.join(','),
      String(isLearner),
    ]),
  };
}

function memberFields({ id, name, peerUrls, clientUrls, isLearner }: Member, hex: boolean): string {
  return [
    `"ID" : ${hex ? hexId(id) : id}\n`,
    `"Name" : ${goQuote(name)}\n`,
    ...peerUrls.map((url) => `"PeerURL" : ${goQuote(url)}\n`),
    ...clientUrls.map((url) => `"ClientURL" : ${goQuote(url)}\n`),
    `"IsLearner" : ${isLearner}\n\n`,
  ].join('');
}

export const memberCommand: Command = {
  use: 'member <subcommand>',
  short: 'Membership related commands. Use `etcdctl member --help` to see subcommands',
  long: 'Membership related commands',
  group: MAINTENANCE,
  commands: [addCommand, removeCommand, updateCommand, listCommand, promoteCommand, replaceCommand],
};

export const moveLeaderCommand: Command = {
  use: 'move-leader <transferee-member-id>',
  short: 'Transfers leadership to another etcd cluster member.',
  group: MAINTENANCE,
  run(given) {
    const [word] = given.args;
    if (given.args.length !== 1 || word === undefined) {
      throw badArgs('move-leader command needs 1 argument');
    }
    const target = hexOf(word);
    if (typeof target === 'string') throw badArgs(target);
    return withCluster(given, async (cluster) => {
      const { call, endpoints } = cluster;
      for (const endpoint of endpoints) {
        const { rpc } = cluster.client([endpoint]);
        const { header, leader } = await rpc.status();
        if (header?.memberId !== leader) continue;
        const response = await rpc.moveLeader({ targetId: target });
        const ids = `${hexId(leader)} to ${hexId(target)}`;
        show(call, {
          ...message('MoveLeader', response),
          simple: () => [`Leadership transferred from ${ids}\n`],
        });
        return;
      }
      throw badArgs(`no leader endpoint given at [${endpoints.join(' ')}]`);
    });
  },
};
