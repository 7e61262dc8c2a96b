// Records a cluster's responses to a scenario as lines of text. Masks what may differ between two
// clusters on the same addresses: times, sizes, log positions, and the clock-derived IDs of added
// members.
import { Metadata } from '@grpc/grpc-js';
import { Program } from '../support/program.ts';
import type { Server } from '../support/server.ts';
import { until } from '../support/until.ts';
import { GrpcClient } from './client.ts';
import { httpRequest } from './http-client.ts';
import { newestErrorBody } from './json-text.ts';
import { decode, type Message, method } from './proto.ts';
import { plain } from './side.ts';

const COMMAND_MS_MAX = 30_000;
const LEADER_MS_MAX = 30_000;
const TRANSIENT_MS_MAX = 30_000;

export interface Call {
  readonly name: string;
  readonly request: Message;
  readonly at: Server;
  readonly hasLeader?: boolean;
}

export interface Status {
  readonly leader: string;
  readonly member: string;
  readonly isLearner: boolean;
}

export class Transcript {
  readonly servers: readonly Server[];
  /** By chapter. */
  readonly lines = new Map<string, string[]>();
  readonly #ctl: string;
  readonly #newIds: bigint[] = [];
  readonly #initialIds = new Map<string, bigint>();
  #chapter: string[] = [];

  constructor(servers: readonly Server[], ctl: string) {
    this.servers = servers;
    this.#ctl = ctl;
  }

  chapter(title: string): void {
    this.#chapter = [];
    this.lines.set(title, this.#chapter);
  }

  /** Runs etcdctl at these servers. `{m1}` stands for a member's id, `{new1}` for an added one. */
  async ctl(command: string, at: readonly Server[]): Promise<string> {
    const args = command
      .split(' ')
      .map((word) => word.replace(/\{(\w+)\}/g, (_, name: string) => hex(this.id(name))));
    const endpoints = `--endpoints=${at.map(({ endpoint }) => endpoint).join(',')}`;
    const etcdctl = new Program([this.#ctl, ...args, endpoints]);
    const { code } = await etcdctl.end(COMMAND_MS_MAX).finally(() => etcdctl.close());
    const { output: out, log: err } = etcdctl;
    this.#learnIds(out);
    // Drop etcdctl's own log lines.
    const lines = err.split('\n').filter((line) => !line.startsWith('{"level"'));
    const shown = sorted(this.#mask(arranged(out, command)), command);
    const text = `${shown}\n${this.#mask(lines.join('\n'))}`;
    this.#chapter.push(`${command} @${names(at)}\nexit ${code}\n${text}`);
    return out;
  }

  /** Retries `ctl` while its output matches `transient`, and records only the last attempt. */
  async ctlUnless(transient: RegExp, command: string, at: readonly Server[]): Promise<void> {
    await until(
      `an answer to ${command}`,
      async () => {
        await this.ctl(command, at);
        if (!transient.test(this.#chapter.at(-1) ?? '')) return true;
        this.#chapter.pop();
        return null;
      },
      TRANSIENT_MS_MAX,
    );
  }

  /** Makes the gRPC calls concurrently, and records their results in the given order. */
  async calls(calls: readonly Call[]): Promise<void> {
    this.#chapter.push(...(await Promise.all(calls.map((call) => this.called(call)))));
  }

  async called({ name, request, at, hasLeader = false }: Call): Promise<string> {
    const client = new GrpcClient(at.endpoint, COMMAND_MS_MAX);
    const metadata = new Metadata();
    if (hasLeader) metadata.set('hasleader', 'true');
    const { code, text, messages } =
      name === 'Lease/LeaseKeepAlive' || name === 'Watch/Watch'
        ? await stream(client, name, request, metadata)
        : await client.unary(name, request, metadata);
    client.close();
    const { response } = method(name);
    const lines = messages.map((message) => plain(decode(response, message)));
    const how = hasLeader ? ' hasleader' : '';
    return `${name}${how} @${at.name}\n${code} ${text}\n${this.#mask(lines.join('\n'))}`;
  }

  async post(path: string, body: string, server: Server): Promise<void> {
    const answer = await httpRequest(server.port, { method: 'POST', path, body });
    // Go's protobuf JSON has a space after commas or not, depending on the hash of the binary.
    const text = newestErrorBody(answer.body).replace(/, (?=["{])/g, ',');
    this.#chapter.push(`${path} @${server.name}\nhttp ${answer.status} ${this.#mask(text)}`);
  }

  note(line: string): void {
    this.#chapter.push(line);
  }

  async status(server: Server): Promise<Status | null> {
    const client = new GrpcClient(server.endpoint, 2000);
    const { code, messages } = await client.unary('Maintenance/Status', {});
    client.close();
    const [bytes] = messages;
    if (code !== 0 || bytes === undefined) return null;
    const status = decode(method('Maintenance/Status').response, bytes);
    const { header, leader, isLearner } = status as {
      header: { member_id: string };
      leader?: string;
      isLearner?: boolean;
    };
    return { leader: leader ?? '0', member: header.member_id, isLearner: isLearner === true };
  }

  /** Waits until all of these know the same leader, and makes it the first of them. */
  async settle(servers: readonly Server[]): Promise<void> {
    const [first] = servers;
    if (first === undefined) throw new Error('no servers were given');
    const agreed = await until(
      'one leader',
      async () => {
        const known = await Promise.all(servers.map((server) => this.status(server)));
        const leaders = new Set(known.map((status) => status?.leader ?? '0'));
        return leaders.size === 1 && !leaders.has('0') ? known : null;
      },
      LEADER_MS_MAX,
    );
    const wanted = agreed[0]?.member ?? '0';
    if (agreed[0]?.leader === wanted) return;
    const at = servers[agreed.findIndex((status) => status?.member === status?.leader)];
    if (at === undefined) throw new Error('the leader is none of these');
    const client = new GrpcClient(at.endpoint);
    await client.unary('Maintenance/MoveLeader', { targetID: wanted });
    client.close();
    await this.settle(servers);
  }

  /** Waits until each of these lists `count` members. */
  async members(count: number, servers: readonly Server[]): Promise<void> {
    for (const server of servers) {
      const client = new GrpcClient(server.endpoint);
      await until(`${count} members at ${server.name}`, async () => {
        const { messages } = await client.unary('Cluster/MemberList', {});
        const [bytes] = messages;
        if (bytes === undefined) return null;
        const list = decode(method('Cluster/MemberList').response, bytes) as { members?: [] };
        return list.members?.length === count;
      });
      client.close();
    }
  }

  /** Waits until this member knows that it was promoted. */
  async promoted(server: Server): Promise<void> {
    await until(
      `${server.name} is a voter`,
      async () => (await this.status(server))?.isLearner === false,
    );
  }

  /** Waits until this member knows no leader. */
  async leaderless(server: Server): Promise<void> {
    await until(
      `${server.name} without a leader`,
      async () => (await this.status(server))?.leader === '0',
      LEADER_MS_MAX,
    );
  }

  /** The ID of an initial member by its name, or of an added one as `new1`, `new2` and so on. */
  id(name: string): bigint {
    const added = /^new(\d+)$/.exec(name)?.[1];
    const id = added === undefined ? this.#initialIds.get(name) : this.#newIds[Number(added) - 1];
    if (id === undefined) throw new Error(`no member ${name}`);
    return id;
  }

  async readInitialIds(servers: readonly Server[]): Promise<void> {
    for (const server of servers) {
      const status = await this.status(server);
      if (status !== null) this.#initialIds.set(server.name, BigInt(status.member));
    }
  }

  #learnIds(out: string): void {
    const added = /Member +([0-9a-f]+) added/.exec(out)?.[1];
    if (added !== undefined) this.#newIds.push(BigInt(`0x${added}`));
  }

  #mask(text: string): string {
    let masked = text
      .replace(/\b\d+(\.\d+)?(µ|Âµ|m|n)?s\b/g, 'TIME')
      .replace(/\b\d+(\.\d+)? ?(B|kB|MB|GB)\b/g, 'SIZE')
      .replace(/\b\d+%/g, 'PERCENT')
      .replace(
        /"(dbSize|dbSizeInUse|raft_?(term|index|applied_?index))" ?: ?"?\d+"?/gi,
        (_, field: string) => `"${field}":N`,
      )
      .replace(/"storageVersion":"3\.\d\.0"/g, '"storageVersion":"STORAGE"')
      // Some of a lease's 100 seconds have passed when it is asked for.
      .replace(/"TTL":"9\d"/g, '"TTL":"9x"');
    for (const [i, id] of this.#newIds.entries()) {
      masked = masked.replaceAll(hex(id), `NEW${i + 1}`).replaceAll(String(id), `NEW${i + 1}`);
    }
    // Ids are padded with blanks.
    return masked.replace(/ +NEW/g, ' NEW');
  }
}

/** Normalizes the order of a member list, because added members have clock-derived IDs. */
function arranged(out: string, command: string): string {
  if (!out.startsWith('{') || !command.startsWith('member')) return out;
  const parsed = JSON.parse(quotedNumbers(out)) as { members?: { peerURLs: string[] }[] };
  parsed.members?.sort((a, b) => (String(a.peerURLs) < String(b.peerURLs) ? -1 : 1));
  return JSON.stringify(parsed);
}

function sorted(text: string, command: string): string {
  const lines = text
    .replace(/(?<=ETCD_INITIAL_CLUSTER=")[^"]+/, (list) => list.split(',').sort().join(','))
    .split('\n')
    .map(withoutPositions);
  const isList = /^(member list|endpoint (status|health))( --\S+)?$/.test(command);
  return (isList ? lines.sort() : lines).join('\n');
}

/**
 * `endpoint status` as plain text: term, index and applied index follow two flags. The version of
 * the storage follows that of the cluster after a while.
 */
function withoutPositions(line: string): string {
  const known = line.replace(/, 3\.\d\.0, SIZE/, ', STORAGE, SIZE');
  return known.replace(/(true|false), (true|false), \d+, \d+, \d+,/, '$1, $2, N, N, N,');
}

/** IDs do not fit in a JavaScript number. */
function quotedNumbers(json: string): string {
  return json.replace(/:(\d+)([,}])/g, ':"$1"$2');
}

async function stream(client: GrpcClient, name: string, request: Message, metadata: Metadata) {
  const call = client.bidi(name, metadata);
  const timer = setTimeout(() => call.cancel(), COMMAND_MS_MAX);
  call.send(request);
  if (name === 'Lease/LeaseKeepAlive') call.halfClose();
  const { code, text } = await call.finished();
  clearTimeout(timer);
  return { code, text, messages: call.messages };
}

function names(servers: readonly Server[]): string {
  return servers.map(({ name }) => name).join(',');
}

function hex(id: bigint): string {
  return id.toString(16);
}
