/** The v2 commands `member` and `cluster-health`, with the output of etcdctl 3.4. */

import { setTimeout as sleep } from 'node:timers/promises';
import { errorMessage } from '../../../base/errors.ts';
import { goQuote } from '../../../config/go-text.ts';
import { type Call, type Command, CommandError } from '../../commands/command.ts';
import { isSet } from '../../commands/flags.ts';
import { Client, Exit, errorText, fail } from './client.ts';

interface Member {
  readonly id: string;
  readonly name: string;
  readonly peerURLs: readonly string[];
  readonly clientURLs: readonly string[];
}

const MEMBERS = '/v2/members';
const RECHECK_MS = 10_000;

export const memberCommand: Command = {
  use: 'member',
  short: 'List, add, update and remove members',
  commands: [
    { use: 'list', short: 'List the members', run: list },
    { use: 'add <name> <peerURL>', short: 'Add a member', run: add },
    { use: 'remove <memberID>', short: 'Remove a member', args: 'one', run: remove },
    { use: 'update <memberID> <peerURLs>', short: 'Change the peer URLs of a member', run: update },
  ],
};

export const clusterHealthCommand: Command = {
  use: 'cluster-health',
  short: 'Check the health of every member',
  flags: [{ ...isSet('forever', 'check every 10 seconds until interrupted'), shorthand: 'f' }],
  async run(call) {
    const client = await Client.open(call);
    const members = await membersToCheck(client, call);
    if (call.isSet('forever')) process.once('SIGINT', () => process.exit(0));
    for (;;) {
      let healthy = 0;
      for (const member of members) if (await isHealthy(client, call, member)) healthy++;
      const problem = healthy === 0 ? 'unavailable' : 'degraded';
      call.out(`cluster is ${healthy === members.length ? 'healthy' : problem}\n`);
      if (!call.isSet('forever')) {
        if (healthy === members.length) return;
        throw new CommandError(Exit.UNHEALTHY, '');
      }
      call.out('\nnext check after 10 second...\n\n');
      await sleep(RECHECK_MS);
    }
  },
};

async function membersToCheck(client: Client, call: Call): Promise<readonly Member[]> {
  try {
    const response = await client.send({ method: 'GET', path: MEMBERS }, Exit.SERVER_ERROR);
    if (response.status !== 200) fail(call, `Error:  ${errorText(response)}`, Exit.SERVER_ERROR);
    return JSON.parse(response.text).members;
  } catch (error) {
    call.out('cluster may be unhealthy: failed to list members\n');
    throw error;
  }
}

async function isHealthy(
  client: Client,
  { out }: Call,
  { id, clientURLs }: Member,
): Promise<boolean> {
  for (const url of clientURLs) {
    try {
      const { text } = await client.sendTo(
        url,
        { method: 'GET', path: '/health' },
        client.deadline(),
      );
      const state = String(JSON.parse(text).health) === 'true' ? 'healthy' : 'unhealthy';
      out(`member ${id} is ${state}: got ${state} result from ${url}\n`);
      return state === 'healthy';
    } catch (error) {
      out(`failed to check the health of member ${id} on ${url}: ${errorMessage(error)}\n`);
    }
  }
  const reason =
    clientURLs.length === 0
      ? 'no available published client urls'
      : `[${clientURLs.join(' ')}] are all unreachable`;
  out(`member ${id} is unreachable: ${reason}\n`);
  return false;
}

async function membersOf(client: Client): Promise<readonly Member[]> {
  return (await client.json<{ members: Member[] }>('GET', MEMBERS)).members;
}

async function list(call: Call): Promise<void> {
  if (call.args.length > 0) fail(call, 'No arguments accepted');
  const client = await Client.open(call);
  const members = await membersOf(client);
  const leader = await client.json<Member>('GET', `${MEMBERS}/leader`);
  for (const { id, name, peerURLs, clientURLs } of members) {
    const urls = `peerURLs=${peerURLs} clientURLs=${clientURLs}`;
    if (name === '') call.out(`${id}[unstarted]: peerURLs=${peerURLs}\n`);
    else call.out(`${id}: name=${name} ${urls} isLeader=${id === leader.id}\n`);
  }
}

async function add(call: Call): Promise<void> {
  if (call.args.length !== 2) fail(call, 'Provide a name and a single member peerURL');
  const [name = '', url] = call.args;
  const client = await Client.open(call);
  const { id } = await client.json<Member>('POST', MEMBERS, { peerURLs: [url] });
  call.out(`Added member named ${name} with ID ${id} to cluster\n`);
  const cluster = (await membersOf(client)).flatMap((member) =>
    member.peerURLs.map((peer) => `${member.id === id ? name : member.name}=${peer}`),
  );
  call.out(`\nETCD_NAME=${goQuote(name)}\nETCD_INITIAL_CLUSTER=${goQuote(cluster.join(','))}\n`);
  call.out('ETCD_INITIAL_CLUSTER_STATE="existing"\n');
}

async function remove(call: Call): Promise<void> {
  const [id] = call.args;
  const client = await Client.open(call);
  const members = await membersOf(client);
  if (!members.some((member) => member.id === id)) {
    const named = members.find(({ name }) => name === id);
    if (named !== undefined) call.err(`Found a member named ${id}; its ID is ${named.id}.\n`);
    fail(call, `Couldn't find a member in the cluster with an ID of ${id}.`);
  }
  await client.json('DELETE', `${MEMBERS}/${id}`);
  call.out(`Removed member ${id} from cluster\n`);
}

async function update(call: Call): Promise<void> {
  if (call.args.length !== 2) fail(call, 'Provide an ID and a comma-separated list of peer URLs');
  const [id = '', urls = ''] = call.args;
  const client = await Client.open(call);
  await client.json('PUT', `${MEMBERS}/${encodeURIComponent(id)}`, { peerURLs: urls.split(',') });
  call.out(`Updated member with ID ${id} in cluster\n`);
}
