/**
 * The auth, cluster and maintenance APIs. Member IDs are hexadecimal strings, as etcd prints them.
 * RPCs without a wrapper here are available through `client.rpc`.
 */

import { must } from '../base/assert.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { Type } from '../codec/gen/authpb.ts';
import { AlarmAction, AlarmType, type Member as WireMember } from '../codec/gen/etcdserverpb.ts';
import type { CallOptions, Connection } from './connection.ts';
import { CALL_OPTIONS, oneOf, warnOfUnknown } from './options.ts';
import { keyTextOf, rangeOf, type Target } from './pairs.ts';
import { streamMethods, unaryMethods } from './rpc.ts';
import { streamOf } from './stream.ts';

const PERMISSIONS = { read: Type.READ, write: Type.WRITE, readwrite: Type.READWRITE } as const;
type PermissionType = keyof typeof PERMISSIONS;

interface Permission {
  readonly type: PermissionType;
  readonly from: string;
  /** The exclusive range end. Empty means only the key `from`; `'\0'` means no upper bound. */
  readonly to: string;
}

type Call = Connection['call'];

function callOn(connection: Connection): Call {
  return (method, request, options) => {
    const known = method === unaryMethods.memberAdd ? [...CALL_OPTIONS, 'isLearner'] : CALL_OPTIONS;
    warnOfUnknown(method.path.slice(method.path.indexOf('/') + 1), options, known);
    return connection.call(method, request, options);
  };
}

export class Auth {
  readonly #call: Call;

  /** @internal */
  constructor(connection: Connection) {
    this.#call = callOn(connection);
  }

  /** Enables authentication. A user `root` with the role `root` must exist. */
  async enable(options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.authEnable, {}, options);
  }

  async disable(options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.authDisable, {}, options);
  }

  async isEnabled(options?: CallOptions): Promise<boolean> {
    return (await this.#call(unaryMethods.authStatus, {}, options)).enabled;
  }

  /** Adds a user. A user without a password can authenticate only with a client certificate. */
  async addUser(name: string, password?: string, options?: CallOptions): Promise<void> {
    const request = { name, password: password ?? '' };
    const noPassword = { options: { noPassword: true } };
    const full = password === undefined ? { ...request, ...noPassword } : request;
    await this.#call(unaryMethods.userAdd, full, options);
  }

  async deleteUser(name: string, options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.userDelete, { name }, options);
  }

  async changePassword(name: string, password: string, options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.userChangePassword, { name, password }, options);
  }

  async users(options?: CallOptions): Promise<readonly string[]> {
    return (await this.#call(unaryMethods.userList, {}, options)).users;
  }

  /** Lists the roles of `user`, or all roles if `user` is omitted. */
  async roles(user?: string, options?: CallOptions): Promise<readonly string[]> {
    if (user === undefined) {
      return (await this.#call(unaryMethods.roleList, {}, options)).roles;
    }
    return (await this.#call(unaryMethods.userGet, { name: user }, options)).roles;
  }

  async addRole(name: string, options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.roleAdd, { name }, options);
  }

  async deleteRole(role: string, options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.roleDelete, { role }, options);
  }

  async grantRole(user: string, role: string, options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.userGrantRole, { user, role }, options);
  }

  async revokeRole(name: string, role: string, options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.userRevokeRole, { name, role }, options);
  }

  async permissions(role: string, options?: CallOptions): Promise<readonly Permission[]> {
    const { perm } = await this.#call(unaryMethods.roleGet, { role }, options);
    return perm.map(({ permType, key, rangeEnd }) => ({
      type: permissionName(permType),
      from: keyTextOf(key),
      to: keyTextOf(rangeEnd),
    }));
  }

  async grantPermission(
    role: string,
    type: PermissionType,
    target: Target,
    options?: CallOptions,
  ): Promise<void> {
    const perm = { permType: oneOf('the permission type', type, PERMISSIONS), ...rangeOf(target) };
    await this.#call(unaryMethods.roleGrantPermission, { name: role, perm }, options);
  }

  async revokePermission(role: string, target: Target, options?: CallOptions): Promise<void> {
    const request = { role, ...rangeOf(target) };
    await this.#call(unaryMethods.roleRevokePermission, request, options);
  }
}

interface ClusterMember {
  readonly id: string;
  /** Empty until the member has started for the first time. */
  readonly name: string;
  readonly peerUrls: readonly string[];
  readonly clientUrls: readonly string[];
  readonly isLearner: boolean;
}

export class Cluster {
  readonly #call: Call;

  /** @internal */
  constructor(connection: Connection) {
    this.#call = callOn(connection);
  }

  async members(options?: CallOptions): Promise<readonly ClusterMember[]> {
    const request = { linearizable: true };
    const response = await this.#call(unaryMethods.memberList, request, options);
    return response.members.map(memberOf);
  }

  async add(
    peerUrls: readonly string[],
    options: CallOptions & { readonly isLearner?: boolean } = {},
  ): Promise<ClusterMember> {
    const request = { peerUrls, isLearner: options.isLearner ?? false };
    const { member } = await this.#call(unaryMethods.memberAdd, request, options);
    return memberOf(must(member, 'whoever was added is in the answer'));
  }

  async remove(id: string, options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.memberRemove, { id: idOf(id) }, options);
  }

  async update(id: string, peerUrls: readonly string[], options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.memberUpdate, { id: idOf(id), peerUrls }, options);
  }

  /** Promotes a learner to a voting member. Fails unless it has caught up with the leader. */
  async promote(id: string, options?: CallOptions): Promise<void> {
    await this.#call(unaryMethods.memberPromote, { id: idOf(id) }, options);
  }
}

interface Status {
  readonly memberId: string;
  /** The leader's member ID, or `'0'` if the member knows of no leader. */
  readonly leader: string;
  readonly version: string;
  readonly dbSize: number;
  readonly dbSizeInUse: number;
  readonly raftTerm: number;
  readonly raftIndex: number;
  readonly isLearner: boolean;
  readonly errors: readonly string[];
}

interface Alarm {
  readonly memberId: string;
  readonly type: keyof typeof AlarmType;
}

export class Maintenance {
  readonly #connection: Connection;
  readonly #call: Call;

  /** @internal */
  constructor(connection: Connection) {
    this.#connection = connection;
    this.#call = callOn(connection);
  }

  /** The status of the member at `endpoint`. */
  async status(endpoint: string, options: CallOptions = {}): Promise<Status> {
    const call = { ...options, endpoint };
    const response = await this.#call(unaryMethods.status, {}, call);
    const { version, dbSize, dbSizeInUse, raftTerm, raftIndex, isLearner, errors } = response;
    const memberId = hexId(must(response.header, 'an answer has a header').memberId);
    const leader = hexId(response.leader);
    const sizes = { dbSize, dbSizeInUse };
    return { memberId, leader, version, ...sizes, raftTerm, raftIndex, isLearner, errors };
  }

  async alarms(options?: CallOptions): Promise<readonly Alarm[]> {
    const request = { action: AlarmAction.GET };
    const { alarms } = await this.#call(unaryMethods.alarm, request, options);
    return alarms.map(({ memberId, alarm }) => ({
      memberId: hexId(memberId),
      type: alarmName(alarm),
    }));
  }

  /** Clears an alarm. Fix its cause first. */
  async disarm({ memberId, type }: Alarm, options?: CallOptions): Promise<void> {
    const alarm = { memberId: idOf(memberId), alarm: oneOf('the alarm type', type, AlarmType) };
    const request = { action: AlarmAction.DEACTIVATE, ...alarm };
    await this.#call(unaryMethods.alarm, request, options);
  }

  /** Defragments the member at `endpoint`. Go's etcd blocks requests meanwhile. */
  async defragment(endpoint: string, options: CallOptions = {}): Promise<void> {
    await this.#call(unaryMethods.defragment, {}, { ...options, endpoint });
  }

  /** Transfers leadership to the member with id `to`. `endpoint` must be the current leader's. */
  async moveLeader(endpoint: string, to: string, options: CallOptions = {}): Promise<void> {
    const request = { targetId: idOf(to) };
    await this.#call(unaryMethods.moveLeader, request, { ...options, endpoint });
  }

  /** Streams a snapshot file for `etcdutl snapshot restore`. */
  async *snapshot(options?: CallOptions): AsyncGenerator<Uint8Array, void, undefined> {
    warnOfUnknown('snapshot', options);
    const chunks = streamOf(this.#connection, streamMethods.snapshot, [{}], options);
    for await (const { blob } of chunks) yield blob;
  }
}

function memberOf({ id, ...member }: WireMember): ClusterMember {
  return { id: hexId(id), ...member };
}

function idOf(hex: string): MemberId {
  if (typeof hex !== 'string' || !/^[0-9a-f]{1,16}$/i.test(hex)) {
    throw new TypeError(`a member id must be a hexadecimal string, not ${String(hex)}`);
  }
  return BigInt(`0x${hex}`) as MemberId;
}

function permissionName(type: number): PermissionType {
  const found = Object.entries(PERMISSIONS).find(([, value]) => value === type);
  return (found?.[0] ?? 'read') as PermissionType;
}

function alarmName(type: number): Alarm['type'] {
  const found = Object.entries(AlarmType).find(([, value]) => value === type);
  return (found?.[0] ?? 'NONE') as Alarm['type'];
}
