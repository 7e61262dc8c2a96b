/**
 * The payloads of log entries: commands and their result types, quota costs, the v2 encoding of
 * cluster commands, joint membership changes, and validation of received entries.
 *
 * Nothing here depends on the state. `state-machine.ts` applies the entries.
 */

import { ANONYMOUS_IDENTITY, type Identity } from '../../auth/identity.ts';
import { must } from '../../base/assert.ts';
import { type EtcdError, errorMessage } from '../../base/errors.ts';
import {
  EMPTY_BYTES,
  hexId,
  type LeaseId,
  type MemberId,
  type Revision,
} from '../../base/types.ts';
import { clusterVersionProblem, parseVersion } from '../../base/version.ts';
import type { Permission } from '../../codec/gen/authpb.ts';
import {
  type AlarmMember,
  decodeInternalRaftRequest,
  type InternalRaftRequest,
  type LeaseGrantRequest,
  type PutRequest,
  type RequestOp,
  type ResponseOp,
  type TxnRequest,
} from '../../codec/gen/etcdserverpb.ts';
import type { EncodedKeyValue } from '../../codec/key-value.ts';
import { decodeConfChange, decodeConfChangeV2, encodeConfChangeV2 } from '../../codec/raftpb.ts';
import {
  decodeV2Request,
  EMPTY_V2_REQUEST,
  encodeV2Request,
  isV2Request,
  type V2Request,
} from '../../codec/v2-request.ts';
import { DecodeError, decode } from '../../codec/wire.ts';
import { goJson } from '../../go-forms/json-text.ts';
import type { ConfChange, ConfChangeTransition, ConfChangeV2, Entry } from '../../raft/messages.ts';
import { type Member, memberJson, memberOf } from './members.ts';
import type { V2Outcome } from './v2-port.ts';

/**
 * The result of applying a put. It has the contents of the RPC's response except for the response
 * header, which the gRPC service on the proposing member adds.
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

interface CompactOutcome {
  readonly revision: Revision;
}

export interface LeaseRevokeOutcome {
  /** The store's revision after the lease's keys were deleted. */
  readonly revision: Revision;
}

interface LeaseGrantOutcome {
  /** The store's revision when the lease was granted. */
  readonly revision: Revision;
  readonly id: LeaseId;
  readonly ttlSeconds: number;
}

export interface AlarmOutcome {
  readonly alarms: readonly AlarmMember[];
}

interface AuthStatusOutcome {
  readonly enabled: boolean;
  readonly revision: number;
}

interface NamesOutcome {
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

/** Maps each kind of proposal to the result of applying it. */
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
type Outcome = Outcomes[ProposalKind];
export type Result = Outcome | V2Outcome | EtcdError;

/** etcd's quota estimate for the metadata of one key-value pair. */
const PAIR_OVERHEAD_BYTES = 256;
/** etcd's quota estimate for one lease. */
const LEASE_BYTES = 64;

/** The bytes that a put may add to the backend, as etcd's quota estimates them. */
export function putCost(request: PutRequest): number {
  return PAIR_OVERHEAD_BYTES + request.key.length + request.value.length;
}

export function leaseGrantCost(_request: LeaseGrantRequest): number {
  return LEASE_BYTES;
}

/**
 * The bytes that a transaction may add to the backend, for the quota check: the cost of the puts in
 * whichever of its two branches costs more, including nested transactions.
 */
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
 * Returns a description of why this member could not apply the entry, such as a decoding error or
 * an unsupported cluster version, or `null` if it could. Applying such an entry stops the member,
 * because skipping it would make the state diverge. Entries from peers are therefore checked with
 * this function before they enter the log.
 */
export function entryProblem({ type, data }: Entry): string | null {
  // An empty entry is a no-op, such as the first entry of a new leader.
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
    // The state machine uses the same decoders as this check, so it would throw this error too if
    // it applied the entry.
    return `an entry cannot be read: ${errorMessage(error)}`;
  }
}

/** Decodes a normal entry into a command and its caller, or into a request to the v2 store. */
export function decodeCommand(data: Uint8Array): {
  readonly command: Command | null;
  readonly who: Identity;
  readonly v2: V2Request | null;
} {
  if (isV2Request(data)) {
    const request = decodeV2Request(data);
    const command = commandOf(request);
    return { command, who: ANONYMOUS_IDENTITY, v2: command === null ? request : null };
  }
  const { header, request: command } = decode(decodeInternalRaftRequest, data);
  const who =
    header === null ? ANONYMOUS_IDENTITY : { user: header.username, revision: header.authRevision };
  return { command, who, v2: null };
}

export function storesV2Data({ method }: V2Request): boolean {
  return method === 'PUT' || method === 'POST';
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

// etcd up to 3.5 sets the cluster version and a member's attributes by writing these v2 keys.
const VERSION_PATH = '/0/version';
const ATTRIBUTES_PATH = /^\/0\/members\/([0-9a-fA-F]{1,16})\/attributes$/;

type V2Command = Extract<Command, { readonly case: 'clusterVersionSet' | 'clusterMemberAttrSet' }>;

/**
 * Translates a v2 request that sets the cluster version or a member's attributes into the
 * equivalent v3 command. Returns `null` for any other v2 request, which is for the v2 store.
 */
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

/**
 * Parses the JSON with a member's name and client URLs. Field names are matched without regard to
 * case, because Go's `encoding/json` matches them that way.
 */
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

/** Encodes a member's name and client URLs as the v2 request that etcd up to 3.5 uses. */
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

/**
 * The change to one member, within an entry that changes several members at once (joint consensus).
 * `member` is `null` for a removal.
 */
export interface MemberChange {
  readonly type: Exclude<ConfChange['type'], 'update-node'>;
  readonly nodeId: MemberId;
  readonly member: Member | null;
  /** Promotes an existing learner to a voter. */
  readonly promote?: boolean;
  readonly learnersMax?: number | undefined;
}

interface JointChange {
  readonly requestId: bigint | null;
  readonly changes: readonly ConfChange[];
}

/**
 * Encodes an entry that makes all `changes` atomically (joint consensus). It may be proposed only
 * if every member runs etcd-node, because Go's etcd exits on such an entry.
 *
 * The entry is a `ConfChangeV2`. Unlike a `ConfChange`, that has no request ID, and no context for
 * each change to carry the member's attributes. Its single context therefore holds both as JSON:
 * `{"requestId":"<decimal>","members":[…]}`. For each change, `members` has the member in etcd's
 * JSON format, or null for a removal. The later entry that leaves the joint configuration has no
 * changes and no context.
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

/**
 * Decodes a `ConfChangeV2`, which changes several members at once, into its request ID and one
 * `ConfChange` per member. Each `ConfChange` has that member's JSON as its context, like an
 * ordinary membership change.
 */
export function jointChangeOf({ changes, context }: ConfChangeV2): JointChange {
  if (changes.length === 0) return { requestId: null, changes: [] };
  const parsed = JSON.parse(Buffer.from(context).toString('utf8')) as {
    requestId: string;
    members: readonly (object | null)[];
  };
  // `JSON.parse` has rounded the 64-bit IDs in `members`. That is harmless, because the ID in a
  // member's JSON is never used. The exact ID is taken from the change's `nodeId`.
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
