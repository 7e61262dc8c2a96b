/**
 * The member table: the current members with their names and URLs, and the IDs of removed members.
 * It is stored in etcd's buckets `members` and `members_removed`, with one row per member, and uses
 * etcd's JSON for the contexts of conf changes. Raft's configuration, which has only the IDs of
 * voters and learners, is kept separately in `Raft`.
 *
 * All members accept or reject the same conf changes when they apply them, with one exception. If
 * an entry adds a learner and does not carry the proposer's learner limit, each member checks it
 * against its own `--max-learners`.
 */

import { createHash } from 'node:crypto';
import { bucketRange, buckets, keyInBucket, rowKey } from '../../base/buckets.ts';
import { type EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { Rows } from '../../base/ports.ts';
import { reached } from '../../base/rare-states.ts';
import { type ClusterId, hexId, type MemberId } from '../../base/types.ts';
import { goJson } from '../../go-forms/json-text.ts';
import type { ConfChange, ConfState } from '../../raft/messages.ts';

export interface Member {
  readonly id: MemberId;
  /**
   * The member's name. For a member added at run time, it is empty until that member has started
   * and published its name and client URLs through Raft.
   */
  readonly name: string;
  readonly peerUrls: readonly string[];
  readonly clientUrls: readonly string[];
  readonly isLearner: boolean;
}

/**
 * The decoded `context` field of a conf change, which is the JSON of the member that is added,
 * updated or promoted.
 */
interface MemberContext {
  readonly id: MemberId;
  readonly name: string;
  readonly peerUrls: readonly string[];
  readonly clientUrls: readonly string[];
  readonly isLearner: boolean;
  readonly isPromote: boolean;
  /**
   * The `--max-learners` of the member that proposed the change, or `null` if the entry does not
   * carry it, as in entries from Go's etcd.
   */
  readonly learnersMax: number | null;
}

interface ContextOptions {
  readonly promote?: boolean;
  /**
   * The proposer's `--max-learners`, to be stored in the entry. Members check a new learner against
   * this value instead of their own flag, so that they decide alike even if their flags differ.
   * Go's etcd ignores the field.
   */
  readonly learnersMax?: number | undefined;
}

function firstEightBytes(hash: Buffer): bigint {
  return hash.readBigUInt64BE(0);
}

/**
 * Derives a member ID as etcd does, from the SHA-1 of the sorted peer URLs, `token` and the time.
 * For the initial members of a cluster, `token` is the cluster token and `unixSeconds` is `null`,
 * so that all of them compute the same IDs. For a member added later, `token` is empty.
 */
export function memberIdOf(
  peerUrls: readonly string[],
  token: string,
  unixSeconds: number | null,
): MemberId {
  const hash = createHash('sha1').update(peerUrls.toSorted().join('')).update(token);
  if (unixSeconds !== null) hash.update(String(unixSeconds));
  return firstEightBytes(hash.digest()) as MemberId;
}

/** Derives the cluster ID as etcd does, from the SHA-1 of the sorted member IDs. */
export function clusterIdOf(ids: readonly MemberId[]): ClusterId {
  const hash = createHash('sha1');
  for (const id of ids.toSorted(compareIds)) {
    const bytes = Buffer.alloc(8);
    bytes.writeBigUInt64BE(id);
    hash.update(bytes);
  }
  return firstEightBytes(hash.digest()) as ClusterId;
}

export function compareIds(a: MemberId, b: MemberId): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

/**
 * Encodes a member in etcd's JSON. The text is built by hand, because the ID is a 64-bit JSON
 * number, which `JSON.stringify` cannot write exactly.
 */
export function memberJson(member: Member, options: ContextOptions = {}): string {
  const parts = [`"id":${member.id}`, `"peerURLs":${goJson(member.peerUrls)}`];
  if (member.isLearner) parts.push('"isLearner":true');
  if (member.name !== '') parts.push(`"name":${goJson(member.name)}`);
  if (member.clientUrls.length > 0) parts.push(`"clientURLs":${goJson(member.clientUrls)}`);
  if (options.promote === true) parts.push('"isPromote":true');
  else if (member.isLearner && options.learnersMax !== undefined) {
    parts.push(`"maxLearners":${options.learnersMax}`);
  }
  return `{${parts.join(',')}}`;
}

function parseMember(text: string, id: MemberId): MemberContext {
  // Lower-case the field names, because etcd decodes this JSON with Go's `encoding/json`, which
  // matches them without regard to case.
  const fields = new Map<string, unknown>();
  for (const [name, value] of Object.entries(JSON.parse(text) as object)) {
    fields.set(name.toLowerCase(), value);
  }
  const strings = (name: string): readonly string[] => {
    const value = fields.get(name);
    return Array.isArray(value) ? value.map(String) : [];
  };
  const learnersMax = fields.get('maxlearners');
  return {
    id,
    learnersMax: typeof learnersMax === 'number' ? learnersMax : null,
    name: typeof fields.get('name') === 'string' ? String(fields.get('name')) : '',
    peerUrls: strings('peerurls'),
    clientUrls: strings('clienturls'),
    isLearner: fields.get('islearner') === true,
    isPromote: fields.get('ispromote') === true,
  };
}

export function memberOf(text: string, id: MemberId): Member {
  const { isPromote: _, learnersMax: __, ...member } = parseMember(text, id);
  return member;
}

/**
 * Stands in for the backend and discards all writes. It is for member tables whose changes must not
 * be stored: a temporary copy on which changes are tried out, or a table that was loaded only to be
 * read.
 */
const DISCARD_WRITES: Pick<Rows, 'put' | 'delete'> = { put() {}, delete() {} };

export class Members {
  readonly #rows: Pick<Rows, 'put' | 'delete'>;
  readonly #members = new Map<MemberId, Member>();
  readonly #removed = new Set<MemberId>();
  /**
   * This member's `--max-learners`. When an entry that adds a learner is applied, this value is
   * used only if the entry does not carry the `--max-learners` of the member that proposed it.
   */
  readonly learnersMax: number;

  private constructor(rows: Pick<Rows, 'put' | 'delete'>, learnersMax: number) {
    this.#rows = rows;
    this.learnersMax = learnersMax;
  }

  static async open(rows: Rows, options: { readonly learnersMax: number }): Promise<Members> {
    return Members.#read(rows, new Members(rows, options.learnersMax));
  }

  /**
   * Loads the member table from a read-only source, such as a point-in-time view of the backend.
   * Changes to the returned table stay in memory.
   */
  static view(rows: Pick<Rows, 'scan'>): Promise<Members> {
    return Members.#read(rows, new Members(DISCARD_WRITES, 0));
  }

  static async #read(rows: Pick<Rows, 'scan'>, members: Members): Promise<Members> {
    for (const row of await rows.scan({
      ...bucketRange(buckets.members),
      limit: limits.membersMax,
    })) {
      const id = BigInt(`0x${keyInBucket(row.key)}`) as MemberId;
      members.#members.set(id, memberOf(Buffer.from(row.value).toString('utf8'), id));
    }
    for (const row of await rows.scan({
      ...bucketRange(buckets.membersRemoved),
      limit: limits.membersMax,
    })) {
      members.#removed.add(BigInt(`0x${keyInBucket(row.key)}`) as MemberId);
    }
    return members;
  }

  replace(members: readonly Member[], removed: ReadonlySet<MemberId>): void {
    for (const id of this.#members.keys()) this.#rows.delete(rowKey(buckets.members, hexId(id)));
    for (const id of this.#removed) this.#rows.delete(rowKey(buckets.membersRemoved, hexId(id)));
    const removedIds = [...removed];
    this.#members.clear();
    this.#removed.clear();
    for (const member of members) this.#store(member);
    for (const id of removedIds) this.#markRemoved(id);
  }

  /**
   * Replaces the member table with the members listed in a snapshot.
   *
   * Raft's configuration decides which of them are learners, because the snapshot's `isLearner`
   * flag can be wrong: older etcd releases clear it when a learner is updated, or keep it after a
   * promotion. If the snapshot has no name for a member, as for an initial member that has never
   * started, the name already in this table is kept.
   */
  adopt({ members, removed }: StoredMembers, { voters, learners, learnersNext }: ConfState): void {
    const learnerIds = new Set([...learners, ...learnersNext]);
    const adopted = members.map(({ id, name, isLearner, ...urls }) => ({
      id,
      name: name || (this.get(id)?.name ?? ''),
      isLearner: learnerIds.has(id) || (isLearner && !voters.includes(id)),
      ...urls,
    }));
    this.replace(adopted, removed);
  }

  get(id: MemberId): Member | null {
    return this.#members.get(id) ?? null;
  }

  isRemoved(id: MemberId): boolean {
    return this.#removed.has(id);
  }

  /** The IDs of removed members, which can never be added again. */
  removed(): ReadonlySet<MemberId> {
    return this.#removed;
  }

  list(): readonly Member[] {
    return [...this.#members.values()].sort((a, b) => compareIds(a.id, b.id));
  }

  validate(change: ConfChange): EtcdError | null {
    const id = change.nodeId;
    if (id === null) return null;
    if (this.#removed.has(id)) return errors.memberNotFound;
    const existing = this.get(id);
    if (change.type === 'remove-node') return existing === null ? errors.memberNotFound : null;
    const context = parseMember(Buffer.from(change.context).toString('utf8'), id);
    if (change.type === 'update-node') {
      if (existing === null) return errors.memberNotFound;
      return this.#urlInUse(context.peerUrls, id) ? errors.peerUrlExist : null;
    }
    if (context.isPromote) {
      if (existing === null) return errors.memberNotFound;
      return existing.isLearner ? null : errors.memberNotLearner;
    }
    if (existing !== null) return errors.memberExist;
    if (this.#urlInUse(context.peerUrls, null)) return errors.peerUrlExist;
    if (change.type === 'add-learner-node') {
      const learners = this.list().filter((member) => member.isLearner).length;
      if (learners + 1 > (context.learnersMax ?? this.learnersMax)) return errors.tooManyLearners;
    }
    return null;
  }

  /**
   * Validates the changes of a joint consensus entry, and returns the first error or `null`. Each
   * is checked against a copy of the table to which the previous ones have been applied.
   */
  validateAll(changes: readonly ConfChange[]): EtcdError | null {
    const draft = new Members(DISCARD_WRITES, this.learnersMax);
    for (const [id, member] of this.#members) draft.#members.set(id, member);
    for (const id of this.#removed) draft.#removed.add(id);
    for (const change of changes) {
      const refused = draft.validate(change);
      if (refused !== null) return refused;
      draft.apply(change);
    }
    return null;
  }

  /**
   * Adds, removes, updates or promotes a member, as the conf change says. The caller must have
   * checked the change with `validate`.
   */
  apply(change: ConfChange): void {
    const id = change.nodeId;
    if (id === null) return;
    if (change.type === 'remove-node') {
      this.#members.delete(id);
      this.#rows.delete(rowKey(buckets.members, hexId(id)));
      this.#markRemoved(id);
      return;
    }
    const context = parseMember(Buffer.from(change.context).toString('utf8'), id);
    const existing = this.get(id);
    if (change.type === 'update-node' && existing !== null) {
      reached('a member is updated');
      this.#store({ ...existing, peerUrls: context.peerUrls });
    } else if (context.isPromote && existing !== null) {
      this.#store({ ...existing, isLearner: false });
    } else {
      const { isPromote: _, learnersMax: __, ...member } = context;
      this.#store({ ...member, isLearner: change.type === 'add-learner-node' });
    }
  }

  /** Sets a member's name and client URLs. Ignores unknown and removed members. */
  publish(id: MemberId, name: string, clientUrls: readonly string[]): void {
    const existing = this.get(id);
    if (existing !== null) this.#store({ ...existing, name, clientUrls });
  }

  #store(member: Member): void {
    this.#members.set(member.id, member);
    this.#rows.put(rowKey(buckets.members, hexId(member.id)), Buffer.from(memberJson(member)));
  }

  #markRemoved(id: MemberId): void {
    this.#removed.add(id);
    this.#rows.put(rowKey(buckets.membersRemoved, hexId(id)), Buffer.from('removed'));
  }

  #urlInUse(urls: readonly string[], except: MemberId | null): boolean {
    for (const member of this.#members.values()) {
      if (member.id !== except && member.peerUrls.some((url) => urls.includes(url))) return true;
    }
    return false;
  }
}

/**
 * The membership as carried in the `data` of a Raft snapshot, where it is encoded as the JSON of
 * etcd's v2 store, under the directory `/0`. etcd 3.4 and 3.5 take their members from there when
 * they receive a snapshot. Later versions take them from the backend.
 */
export interface Membership {
  readonly members: readonly Member[];
  readonly removed: ReadonlySet<MemberId>;
  readonly clusterVersion: string;
}

type StoredMembers = Omit<Membership, 'clusterVersion'>;
type Node = ReturnType<typeof dir> | ReturnType<typeof file>;

/** Builds directory `/0` of the v2 store, which holds the members and the cluster version. */
export function clusterDirectory({ members, removed, clusterVersion }: Membership): object {
  const cluster: [string, Node][] = [];
  const inMembers = members.toSorted((a, b) => compareIds(a.id, b.id)).map(memberNode);
  cluster.push(['members', dir('/0/members', inMembers)]);
  if (removed.size > 0) {
    const names = [...removed].sort(compareIds).map(hexId);
    const nodes = names.map((name): [string, Node] => [name, file(`${REMOVED}/${name}`, '')]);
    cluster.push(['removed_members', dir(REMOVED, nodes)]);
  }
  if (clusterVersion !== '') cluster.push(['version', file('/0/version', clusterVersion)]);
  return dir('/0', cluster);
}

export function membershipStoreJson(membership: Membership): Uint8Array {
  const root = dir('/', [
    ['0', clusterDirectory(membership)],
    ['1', dir('/1', [])],
  ]);
  return Buffer.from(JSON.stringify({ Root: root, CurrentIndex: 1, CurrentVersion: 2 }));
}

/**
 * Extracts the members and the removed IDs from a Raft snapshot's `data`, which both Go's etcd and
 * this server write as the JSON of a v2 store. Throws if the JSON or an ID is malformed.
 */
export function parseMembershipStore(json: Uint8Array): StoredMembers {
  const { Root } = JSON.parse(Buffer.from(json).toString('utf8') || '{}') as { Root?: StoredNode };
  const cluster = childrenOf(childrenOf(Root).get('0'));
  const members: Member[] = [];
  for (const [name, node] of childrenOf(cluster.get('members'))) {
    const parts = childrenOf(node);
    const parsePart = (part: string): object => JSON.parse(parts.get(part)?.Value ?? '{}');
    const both = { ...parsePart('raftAttributes'), ...parsePart('attributes') };
    members.push(memberOf(JSON.stringify(both), idOf(name)));
  }
  const removed = [...childrenOf(cluster.get('removed_members')).keys()].map(idOf);
  return { members, removed: new Set(removed) };
}

interface StoredNode {
  readonly Value?: string;
  readonly Children?: Readonly<Record<string, StoredNode>> | null;
}

function childrenOf(node: StoredNode | undefined): ReadonlyMap<string, StoredNode> {
  return new Map(Object.entries(node?.Children ?? {}));
}

function idOf(name: string): MemberId {
  return BigInt(`0x${name}`) as MemberId;
}

function memberNode(member: Member): [string, Node] {
  const path = `/0/members/${hexId(member.id)}`;
  const raft = [`"peerURLs":${goJson(member.peerUrls)}`];
  if (member.isLearner) raft.push('"isLearner":true');
  const nodes: [string, Node][] = [];
  const own: string[] = [];
  if (member.name !== '') own.push(`"name":${goJson(member.name)}`);
  if (member.clientUrls.length > 0) own.push(`"clientURLs":${goJson(member.clientUrls)}`);
  // As in etcd, a member with neither a name nor client URLs has no `attributes` node.
  if (own.length > 0) nodes.push(['attributes', file(`${path}/attributes`, `{${own.join(',')}}`)]);
  nodes.push(['raftAttributes', file(`${path}/raftAttributes`, `{${raft.join(',')}}`)]);
  return [hexId(member.id), dir(path, nodes)];
}

const REMOVED = '/0/removed_members';
const NODE = { CreatedIndex: 1, ModifiedIndex: 1, ExpireTime: '0001-01-01T00:00:00Z' };

function dir(path: string, children: readonly (readonly [string, unknown])[]) {
  return { Path: path, ...NODE, Value: '', Children: Object.fromEntries(children) };
}

function file(path: string, value: string) {
  return { Path: path, ...NODE, Value: value, Children: null };
}
