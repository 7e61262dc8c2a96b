/**
 * What stands in an entry of the log: a command and what applying it yields, the older form of
 * commands, several membership changes at once, and whether this member could apply an entry.
 *
 * It says nothing about what an entry will do: that depends on the state it meets.
 */

import { must } from '../base/assert.ts';
import type { EtcdError } from '../base/errors.ts';
import { EMPTY_BYTES, hexId, type LeaseId, type MemberId, type Revision } from '../base/types.ts';
import { clusterVersionProblem, parseVersion } from '../base/version.ts';
import type { Permission } from '../codec/gen/authpb.ts';
import {
  type AlarmMember,
  decodeInternalRaftRequest,
  type InternalRaftRequest,
  type LeaseGrantRequest,
  type PutRequest,
  type RequestOp,
  type ResponseOp,
  type TxnRequest,
} from '../codec/gen/etcdserverpb.ts';
import type { EncodedKeyValue } from '../codec/key-value.ts';
import { decodeConfChange, decodeConfChangeV2, encodeConfChangeV2 } from '../codec/raftpb.ts';
import {
  decodeV2Request,
  EMPTY_V2_REQUEST,
  encodeV2Request,
  isV2Request,
  type V2Request,
} from '../codec/v2-request.ts';
import { DecodeError, decode } from '../codec/wire.ts';
import type { ConfChange, ConfChangeTransition, ConfChangeV2, Entry } from '../raft/messages.ts';
import { goJson, type Member, memberJson, memberOf } from './members.ts';
import type { V2Outcome } from './v2-port.ts';

/**
 * What applying a command yields for the member that proposed it: the answer without its header,
 * which the service adds, or an error from the catalogue.
 */
export interface PutOutcome {
  readonly revision: Revision;
  readonly prevKv: EncodedKeyValue | null;
}

export interface DeleteRangeOutcome {
  readonly revision: Revision;
  readonly deleted: number;
  readonly prevKvs: readonly EncodedKeyValue[];
}

export interface TxnOutcome {
  readonly revision: Revision;
  readonly succeeded: boolean;
  readonly responses: readonly ResponseOp[];
}

export interface CompactOutcome {
  readonly revision: Revision;
}

export interface LeaseRevokeOutcome {
  /** That in which its keys were deleted. */
  readonly revision: Revision;
}

export interface LeaseGrantOutcome {
  /** The store's when the lease was granted. */
  readonly revision: Revision;
  readonly id: LeaseId;
  readonly ttlSeconds: number;
}

export interface AlarmOutcome {
  readonly alarms: readonly AlarmMember[];
}

export interface AuthStatusOutcome {
  readonly enabled: boolean;
  readonly revision: number;
}

export interface NamesOutcome {
  readonly names: readonly string[];
}

export interface AuthOutcomes {
  readonly authEnable: null;
  readonly authDisable: null;
  readonly authStatus: AuthStatusOutcome;
  readonly authenticate: { readonly token: string };
  readonly authUserAdd: null;
  readonly authUserDelete: null;
  readonly authUserChangePassword: null;
  readonly authUserGrantRole: null;
  readonly authUserRevokeRole: null;
  readonly authUserGet: { readonly roles: readonly string[] };
  readonly authUserList: NamesOutcome;
  readonly authRoleAdd: null;
  readonly authRoleDelete: null;
  readonly authRoleGrantPermission: null;
  readonly authRoleRevokePermission: null;
  readonly authRoleGet: { readonly permissions: readonly Permission[] };
  readonly authRoleList: NamesOutcome;
}

/** Request kinds of the log and what applying them answers. */
export interface Outcomes extends AuthOutcomes {
  readonly put: PutOutcome;
  readonly deleteRange: DeleteRangeOutcome;
  readonly txn: TxnOutcome;
  readonly compaction: CompactOutcome;
  readonly leaseGrant: LeaseGrantOutcome;
  readonly leaseRevoke: LeaseRevokeOutcome;
  readonly leaseCheckpoint: null;
  readonly alarm: AlarmOutcome;
  readonly clusterVersionSet: null;
  readonly clusterMemberAttrSet: null;
  readonly downgradeInfoSet: null;
}

export type Command = NonNullable<InternalRaftRequest['request']>;
export type CommandOf<C extends Command['case']> = Extract<Command, { readonly case: C }>['value'];
export type ProposalKind = keyof Outcomes;
export type Outcome = Outcomes[ProposalKind];
export type Result = Outcome | V2Outcome | EtcdError;

/** etcd: bytes allowed for the metadata of one pair. */
const PAIR_OVERHEAD_BYTES = 256;
/** etcd: bytes allowed for one lease. */
const LEASE_BYTES = 64;

/** What a request may add to the database, in bytes, as etcd's quota counts it. */
export function putCost(request: PutRequest): number {
  return PAIR_OVERHEAD_BYTES + request.key.length + request.value.length;
}

export function leaseGrantCost(_request: LeaseGrantRequest): number {
  return LEASE_BYTES;
}

/** The dearer of the two branches, nested transactions included. */
export function txnCost(request: TxnRequest): number {
  return Math.max(opsCost(request.success), opsCost(request.failure));
}

function opsCost(ops: readonly RequestOp[]): number {
  let bytes = 0;
  for (const op of ops) {
    if (op.request?.case === 'requestPut') bytes += putCost(op.request.value);
    else if (op.request?.case === 'requestTxn') bytes += txnCost(op.request.value);
  }
  return bytes;
}

/**
 * Whether this member could apply an entry, told before the entry enters its log; `null`: it could.
 * An entry that cannot be understood ends the member when it is applied, since skipping it would
 * let its state drift away from the others'; so it is not taken from others in the first place.
 */
export function entryProblem({ type, data }: Entry): string | null {
  // A leader opens its term with an empty one.
  if (type === 'normal' && data.length === 0) return null;
  try {
    switch (type) {
      case 'normal':
        return commandProblem(data);
      case 'conf-change':
        readMember(decodeConfChange(data));
        return null;
      case 'conf-change-v2':
        for (const change of jointChangeOf(decodeConfChangeV2(data)).changes) readMember(change);
        return null;
    }
  } catch (error) {
    // Whatever reading it throws, applying it would throw too.
    return `an entry cannot be read: ${error instanceof Error ? error.message : error}`;
  }
}

function commandProblem(data: Uint8Array): string | null {
  if (isV2Request(data)) {
    const command = commandOf(decodeV2Request(data));
    return command === null ? null : versionProblem(command);
  }
  const { header, request } = decode(decodeInternalRaftRequest, data);
  if (header === null || request === null) return 'an entry holds no request';
  return versionProblem(request);
}

function versionProblem(command: Command): string | null {
  if (command.case !== 'clusterVersionSet') return null;
  const { ver } = command.value;
  if (parseVersion(ver) === null) return 'invalid cluster version';
  return clusterVersionProblem(ver);
}

function readMember({ type, nodeId, context }: ConfChange): void {
  if (nodeId === null || type === 'remove-node') return;
  memberOf(Buffer.from(context).toString('utf8'), nodeId);
}

// Members up to 3.5 publish themselves and set the cluster version by writing these v2 keys.
const VERSION_PATH = '/0/version';
const ATTRIBUTES_PATH = /^\/0\/members\/([0-9a-fA-F]{1,16})\/attributes$/;

type V2Command = Extract<Command, { readonly case: 'clusterVersionSet' | 'clusterMemberAttrSet' }>;

/** The equivalent v3 command, or `null` for a request to the v2 store itself. */
export function commandOf({
  method,
  path,
  value,
}: Pick<V2Request, 'id' | 'method' | 'path' | 'value'>): V2Command | null {
  if (method !== 'PUT') return null;
  if (path === VERSION_PATH) return { case: 'clusterVersionSet', value: { ver: value } };
  const id = ATTRIBUTES_PATH.exec(path)?.[1];
  if (id === undefined) return null;
  return {
    case: 'clusterMemberAttrSet',
    value: { memberId: BigInt(`0x${id}`) as MemberId, memberAttributes: attributesOf(value) },
  };
}

/** Go matches keys without regard to case. */
function attributesOf(json: string): { name: string; clientUrls: string[] } {
  const attributes = { name: '', clientUrls: [] as string[] };
  const parsed: unknown = parseJson(json);
  if (typeof parsed !== 'object' || parsed === null) {
    throw new DecodeError('v2 request: member attributes must be an object');
  }
  for (const [key, value] of Object.entries(parsed)) {
    if (key.toLowerCase() === 'name') attributes.name = String(value);
    if (key.toLowerCase() === 'clienturls' && Array.isArray(value)) {
      attributes.clientUrls = value.map(String);
    }
  }
  return attributes;
}

function parseJson(json: string): unknown {
  try {
    return JSON.parse(json);
  } catch (cause) {
    throw new DecodeError('v2 request: attributes of a member are not JSON', { cause });
  }
}

/** A member's own name and client URLs, as leaders and members up to 3.5 say it. */
export function encodeV2Attributes(
  id: bigint,
  { memberId, memberAttributes }: CommandOf<'clusterMemberAttrSet'>,
): Uint8Array {
  const { name, clientUrls } = memberAttributes ?? { name: '', clientUrls: [] };
  const parts: string[] = [];
  if (name !== '') parts.push(`"name":${goJson(name)}`);
  if (clientUrls.length > 0) parts.push(`"clientURLs":${goJson(clientUrls)}`);
  return encodePut(id, `/0/members/${hexId(memberId)}/attributes`, `{${parts.join(',')}}`);
}

export function encodeV2ClusterVersion(id: bigint, version: string): Uint8Array {
  return encodePut(id, VERSION_PATH, version);
}

function encodePut(id: bigint, path: string, value: string): Uint8Array {
  return encodeV2Request({ ...EMPTY_V2_REQUEST, id, method: 'PUT', path, value }, 'bare');
}

/** One of several in one step; `member: null` removes. */
export interface MemberChange {
  readonly type: Exclude<ConfChange['type'], 'update-node'>;
  readonly nodeId: MemberId;
  readonly member: Member | null;
  /** A learner that is there becomes a voter. */
  readonly promote?: boolean;
  readonly learnersMax?: number | undefined;
}

export interface JointChange {
  readonly requestId: bigint | null;
  readonly changes: readonly ConfChange[];
}

/**
 * The data of the entry that makes `changes` at once (joint consensus). Only this implementation's
 * members may meet it: etcd's end themselves.
 *
 * The entry is etcd's `ConfChangeV2`. It has no room for a request id nor for one context per
 * change, so its own context holds both, as JSON: `{"requestId":"<decimal>","members":[…]}`, where
 * `members` names, change by change, the member as etcd's JSON, or null for a removal. An entry
 * without changes leaves the joint configuration and carries nothing.
 */
export function encodeJointChange(
  requestId: bigint,
  changes: readonly MemberChange[],
  transition: ConfChangeTransition = 'auto',
): Uint8Array {
  const members = changes.map(({ member, promote, learnersMax }) =>
    member === null ? 'null' : memberJson(member, { promote: promote === true, learnersMax }),
  );
  return encodeConfChangeV2({
    transition,
    changes: changes.map(({ type, nodeId }) => ({ type, nodeId })),
    context: Buffer.from(`{"requestId":"${requestId}","members":[${members.join(',')}]}`),
  });
}

/** The changes one by one, each with the context that it would have in an entry of its own. */
export function jointChangeOf({ changes, context }: ConfChangeV2): JointChange {
  if (changes.length === 0) return { requestId: null, changes: [] };
  const parsed = JSON.parse(Buffer.from(context).toString('utf8')) as {
    requestId: string;
    members: readonly (object | null)[];
  };
  // The ids in `members` are rounded here; they count for nothing beside `nodeId`.
  const contextOf = (member: object | null): Uint8Array =>
    member === null ? EMPTY_BYTES : Buffer.from(JSON.stringify(member));
  return {
    requestId: BigInt(parsed.requestId),
    changes: changes.map(({ type, nodeId }, position) => {
      const member = parsed.members[position];
      const known = must(member === undefined ? null : { member }, 'one member per change');
      return { id: 0n, type, nodeId, context: contextOf(known.member) };
    }),
  };
}
