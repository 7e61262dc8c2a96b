// Fills a cluster with every kind of data that etcd stores, and reads all of it back from a member.
import { expect } from 'vitest';
import type { LeaseId, MemberId } from '../../src/base/types.ts';
import { encodeInternalRaftRequest } from '../../src/codec/gen/etcdserverpb.ts';
import { encodeMessage } from '../../src/codec/raftpb.ts';
import { encode } from '../../src/codec/wire.ts';
import { Api, headerOf } from '../cluster/support/api.ts';
import type { Cluster } from '../cluster/support/cluster.ts';
import type { Member } from '../cluster/support/member.ts';
import type { Program } from '../cluster/support/programs.ts';
import { until } from '../support/until.ts';
import { v2 } from '../support/v2.ts';
import { olderThan } from './binaries.ts';
import { decode, type Message, method } from './proto.ts';

export const PASSWORD = 'secret';
const TTL = 100_000;
const CHECKPOINTED = { id: 2n as LeaseId, remainingTtl: 50_000 };
const NOSPACE = 1;
const ALARM = { list: 0, raise: 1, clear: 2 };
const ALL_KEYS = { key: Buffer.of(0), range_end: Buffer.of(0) };
const bytes = (text: string) => Buffer.from(text);
const hasV2 = ({ version }: Program) => olderThan(version, 3, 6);

export function flagsFor(go: Program): string[] {
  const checkpoints = '--experimental-enable-lease-checkpoint';
  const old = hasV2(go) ? ['--enable-v2', checkpoints, `${checkpoints}-persist`] : [];
  return ['--strict-reconfig-check=false', '--bcrypt-cost=4', ...old];
}

/**
 * Starts three voters and a learner. `updated` has a new peer URL and `promoted` was a learner.
 * `removed` is the ID of a former member.
 */
export async function startMembers(cluster: Cluster, go: Program) {
  await cluster.bootstrap([go, go]);
  const [first, updated] = cluster.members as [Member, Member];
  const gone = await cluster.join(go, true);
  const removed = await cluster.idOf(gone);
  await cluster.remove(gone);
  const promoted = await cluster.join(go, true);
  await cluster.promote(promoted);
  await cluster.join(go, true);
  const peerUrl = `http://${updated.host.address}:2381`;
  const id = await cluster.idOf(updated);
  await cluster.moveLeader(first);
  await updated.stop();
  await cluster.ctl(['member', 'update', id, `--peer-urls=${peerUrl}`]);
  cluster.launch(updated, [`--listen-peer-urls=${peerUrl}`]);
  await updated.ready();
  return { first, updated, promoted, removed };
}

/** Stores keys, leases, v2 data, users and roles through the leader, and turns authentication on. */
export async function fill(leader: Member): Promise<void> {
  await fillKeys(leader.api);
  await proposeCheckpoint(leader);
  if (hasV2(leader.program)) await fillV2(leader);
  await fillAuth(leader.api);
}

async function fillKeys(api: Api): Promise<void> {
  const put = (key: string, value: string, lease = 0) =>
    api.must('KV/Put', { key: bytes(key), value: bytes(value), lease });
  const remove = (key: string) => api.must('KV/DeleteRange', { key: bytes(key) });
  for (const ID of [1, 2, 3, 4]) await api.must('Lease/LeaseGrant', { ID, TTL });
  for (const key of ['app/kept', 'app/kept', 'app/compacted', 'other']) await put(key, 'old');
  await remove('app/compacted');
  const { revision } = headerOf(await put('app/deleted', 'old'));
  await put('app/kept', 'new');
  await api.must('KV/Compact', { revision, physical: true });
  await remove('app/deleted');
  await put('app/moved', '', 1);
  await put('app/moved', '', 2);
  await put('app/leased', 'ä\0', 1);
  await put('app/revoked', '', 4);
  await api.must('Lease/LeaseRevoke', { ID: 4 });
}

/** etcd's own first checkpoint takes five minutes, so this sends the proposal as a peer would. */
async function proposeCheckpoint({ api, peerUrl }: Member): Promise<void> {
  const { cluster_id, member_id } = (await api.must('Maintenance/Status', {}))['header'] as Message;
  const id = BigInt(String(member_id)) as MemberId;
  const data = encode(encodeInternalRaftRequest, {
    id: 0n,
    header: { id: 1n, username: '', authRevision: 0 },
    request: { case: 'leaseCheckpoint', value: { checkpoints: [CHECKPOINTED] } },
  });
  const entries = [{ type: 'normal', term: 0, index: 0, data }] as const;
  const response = await fetch(`${peerUrl}/raft`, {
    method: 'POST',
    headers: {
      'X-Etcd-Cluster-ID': BigInt(String(cluster_id)).toString(16),
      'X-Server-Version': '3.5.0',
    },
    body: Buffer.from(encodeMessage({ type: 'prop', from: id, to: id, entries })),
  });
  expect(response.status).toBe(204);
}

async function fillV2({ endpoint }: Member): Promise<void> {
  const writes: [string, (string | object)?][] = [
    ['PUT /keys/dir/key', 'value=old'],
    ['PUT /keys/dir/key', 'value=new'],
    ['PUT /keys/expiring', `value=x&ttl=${TTL}`],
    ['PUT /keys/empty', 'dir=true'],
    ['POST /keys/queue', 'value=first'],
    ['PUT /keys/deleted', 'value=x'],
    ['DELETE /keys/deleted'],
    ['PUT /auth/roles/reader', { role: 'reader', permissions: { kv: { read: ['/dir/*'] } } }],
    ['PUT /auth/users/app', { user: 'app', password: PASSWORD, roles: ['reader'] }],
  ];
  for (const [line, body] of writes) {
    expect((await v2(endpoint, line, { body })).status, line).toBeLessThan(300);
  }
}

async function fillAuth(api: Api): Promise<void> {
  for (const name of ['root', 'app', 'deleted']) {
    await api.must('Auth/UserAdd', { name, password: 'first' });
    await api.must('Auth/UserChangePassword', { name, password: PASSWORD });
    await api.must('Auth/RoleAdd', { name });
    await api.must('Auth/UserGrantRole', { user: name, role: name });
  }
  await api.must('Auth/UserAdd', { name: 'certificate', options: { no_password: true } });
  const grant = (name: string, perm: Message) =>
    api.must('Auth/RoleGrantPermission', { name, perm });
  await grant('app', { permType: 2, key: bytes('app/'), range_end: bytes('app0') });
  await grant('app', { permType: 1, key: bytes('inbox') });
  await grant('app', { key: bytes('other') });
  await api.must('Auth/RoleRevokePermission', { role: 'app', key: bytes('other') });
  await api.must('Auth/UserDelete', { name: 'deleted' });
  await api.must('Auth/RoleDelete', { role: 'deleted' });
  await api.must('Auth/AuthEnable', {});
}

/** Writes a little more, which a kill leaves only in the WAL, and ends with an alarm raised. */
export async function writeAndRaiseAlarm({ api }: Member): Promise<void> {
  const alarm = { memberID: 1, alarm: NOSPACE };
  await api.must('Maintenance/Alarm', { ...alarm, action: ALARM.clear });
  const put = (key: string) => ({ request_put: { key: bytes(key), value: bytes('last') } });
  await api.must('KV/Txn', { success: [put('app/kept'), put('app/last')] });
  await api.must('Maintenance/Alarm', { ...alarm, action: ALARM.raise });
}

/**
 * The results of the calls that only read, without what depends on time or on the program's own
 * version. `go` decides which calls exist. The member must lead, so that it reports its own leases.
 */
export async function readAll(member: Member, go: Program, peer: Member, removed: string) {
  const { api } = member;
  const read = async (name: string, request: Message = {}): Promise<Message> => {
    const { header: _, ...message } = await api.must(name, request);
    return message;
  };
  const { header, isLearner } = await api.must('Maintenance/Status', {});
  const { raft_term: _, ...identity } = header as Message;
  const { hash, compact_revision } = await read('Maintenance/HashKV');
  const [compacted, revision] = [Number(compact_revision), headerOf({ header }).revision];
  const history: unknown[] = [];
  for (let at = compacted; at <= revision; at++) {
    history.push(await read('KV/Range', { ...ALL_KEYS, revision: at }));
  }
  const count = { request_range: { ...ALL_KEYS, count_only: true } };
  const [counted] = (await read('KV/Txn', { success: [count] }))['responses'] as Message[];
  return {
    status: { identity, isLearner },
    members: (await read('Cluster/MemberList'))['members'] as Message[],
    alarms: await read('Maintenance/Alarm', { action: ALARM.list }),
    hash,
    history,
    compacted: await api.call('KV/Range', { ...ALL_KEYS, revision: compacted - 1 }),
    serializable: await read('KV/Range', { ...ALL_KEYS, serializable: true }),
    count: (counted?.['response_range'] as Message | undefined)?.['count'],
    events: await eventsOf(api, compacted + 1, revision),
    leases: await readLeases(read),
    auth: await readAuth(read, member, go),
    http: await readHttp(member, removed),
    v2: hasV2(go) ? await readV2Store(member, peer) : null,
  };
}

type Read = (name: string, request?: Message) => Promise<Message>;

async function eventsOf(api: Api, from: number, to: number): Promise<Message[]> {
  const stream = api.watch();
  stream.send({ create_request: { ...ALL_KEYS, start_revision: from, prev_kv: true } });
  const complete = () => {
    const responses = stream.messages.map((one) => decode(method('Watch/Watch').response, one));
    const events = responses.flatMap((response) => (response['events'] ?? []) as Message[]);
    const last = events.at(-1)?.['kv'] as Message | undefined;
    return Number(last?.['mod_revision']) === to ? events : null;
  };
  return until('the watch has caught up', complete).finally(() => stream.cancel());
}

async function readLeases(read: Read) {
  const listed = (await read('Lease/LeaseLeases'))['leases'] as Message[];
  const leases = [];
  for (const ID of listed.map((lease) => String(lease['ID'])).sort()) {
    const lease = await read('Lease/LeaseTimeToLive', { ID, keys: true });
    const remaining = Math.round(Number(lease['TTL']) / 1000) * 1000;
    const keys = ((lease['keys'] ?? []) as Buffer[]).map(String).sort();
    leases.push({ ID, granted: lease['grantedTTL'], remaining, keys });
  }
  return leases;
}

async function readAuth(read: Read, { endpoint }: Member, go: Program) {
  const found: Record<string, unknown> = {};
  if (!olderThan(go.version, 3, 5)) found['status'] = await read('Auth/AuthStatus');
  for (const name of (await read('Auth/UserList'))['users'] as string[]) {
    found[`user ${name}`] = await read('Auth/UserGet', { name });
  }
  for (const role of (await read('Auth/RoleList'))['roles'] as string[]) {
    // Older releases list no permissions for the root role.
    found[`role ${role}`] = role === 'root' || (await read('Auth/RoleGet', { role }));
  }
  const api = new Api(endpoint);
  const range = async (key: string) => {
    const reply = await api.call('KV/Range', { key: bytes(key) });
    return reply.ok ? reply.message['kvs'] : reply;
  };
  try {
    found['anonymous'] = await range('app/kept');
    found['old password'] = await api.call('Auth/Authenticate', { name: 'app', password: 'first' });
    await api.login('app', PASSWORD);
    for (const key of ['app/kept', 'inbox', 'other']) found[`app reads ${key}`] = await range(key);
  } finally {
    api.close();
  }
  return found;
}

async function readHttp({ url, peerUrl }: Member, removed: string) {
  const { etcdcluster } = (await (await fetch(`${url}/version`)).json()) as Message;
  const response = await fetch(`${peerUrl}/members`);
  const headers = {
    'X-Etcd-Cluster-ID': response.headers.get('X-Etcd-Cluster-ID') ?? '',
    'X-Server-Version': String(etcdcluster),
  };
  const stream = await fetch(`${peerUrl}/raft/stream/message/${removed}`, { headers });
  return { etcdcluster, members: await response.text(), removedMemberGets: stream.status };
}

async function readV2Store({ endpoint }: Member, peer: Member) {
  const found: Record<string, unknown> = {};
  const paths = [
    ...['/keys/?recursive=true&sorted=true', '/keys/dir?wait=true&waitIndex=1&recursive=true'],
    ...['/auth/enable', '/auth/users', '/auth/roles'],
  ];
  for (const path of paths) {
    const { status, text } = await v2(endpoint, `GET ${path}`);
    expect(status, `${path}: ${text}`).toBe(200);
    found[path] = JSON.parse(text, (name, value) => (name === 'ttl' ? undefined : value));
  }
  // Every start of a member advances the index, so it is compared with a peer's.
  const indexAt = async (at: string) => (await v2(at, 'GET /keys/?quorum=true')).index;
  found['index'] = (await indexAt(endpoint)) - (await indexAt(peer.endpoint));
  return found;
}
