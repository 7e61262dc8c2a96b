/**
 * The auth, cluster and maintenance APIs. Member IDs are hexadecimal strings, as etcd prints them.
 * RPCs without a wrapper here are available through `client.rpc`.
 */

import { must } from '../base/assert.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { Type } from '../codec/gen/authpb.ts';
import { AlarmAction, AlarmType, type Member as WireMember } from '../codec/gen/etcdserverpb.ts';
import { checkCalls, checkFields } from './arguments.ts';
import { type KeyRange, keyTextOf, rangeOf, type Target } from './kv/pairs.ts';
import { replaceAtLeader } from './member-replace.ts';
import { CALL_OPTIONS, oneOf } from './options.ts';
import { streamMethods, unaryMethods } from './rpc.ts';
import type { CallOptions, Connection } from './transport/connection.ts';
import { streamOf } from './transport/stream.ts';

const PERMISSIONS = { read: Type.READ, write: Type.WRITE, readwrite: Type.READWRITE } as const;
/** The kind of access that a permission grants: `'read'`, `'write'` or `'readwrite'`. */
type PermissionType = keyof typeof PERMISSIONS;

/** A role's access to one key or a range of keys. */
interface Permission {
  /** The kind of access. */
  readonly type: PermissionType;
  /** The key, or the first key of the range. */
  readonly from: string;
  /** The exclusive range end. Empty means only the key `from`; `'\0'` means no upper bound. */
  readonly to: string;
}

/** The range of a target, or of a `Permission` that is passed back as one. */
function permittedRange(target: Target): KeyRange {
  const { type, from, to } = Object(target);
  return rangeOf(Object.hasOwn(PERMISSIONS, type) && to !== undefined ? { from, to } : target);
}

/**
 * Manages users, roles and permissions. Get it from `client.auth`. While authentication is enabled,
 * most methods need the role `root`, and otherwise reject with `etcdErrors.permissionDenied`.
 *
 * @example
 * ```ts
 * await client.auth.addRole('reader');
 * await client.auth.grantPermission('reader', 'read', { prefix: 'config/' });
 * await client.auth.addUser('app', 'secret');
 * await client.auth.grantRole('app', 'reader');
 * ```
 */
export class Auth {
  readonly #connection: Connection;

  /** @internal */
  constructor(connection: Connection) {
    this.#connection = connection;
  }

  /**
   * Enables authentication.
   *
   * @throws `etcdErrors.rootUserNotExist` or `etcdErrors.rootRoleNotExist` unless there is a user
   * `root` with the role `root`.
   */
  async enable(options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.authEnable, {}, options);
  }

  /** Disables authentication. Users and roles are kept. */
  async disable(options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.authDisable, {}, options);
  }

  /** Returns whether authentication is enabled. */
  async isEnabled(options?: CallOptions): Promise<boolean> {
    return (await this.#connection.call(unaryMethods.authStatus, {}, options)).enabled;
  }

  /**
   * Adds a user. A user without a password can authenticate only with a client certificate.
   *
   * @throws `etcdErrors.userAlreadyExist` if the name is taken.
   */
  async addUser(name: string, password?: string, options?: CallOptions): Promise<void> {
    const request = { name, password: password ?? '' };
    const noPassword = { options: { noPassword: true } };
    const full = password === undefined ? { ...request, ...noPassword } : request;
    await this.#connection.call(unaryMethods.userAdd, full, options);
  }

  /**
   * Deletes a user.
   *
   * @throws `etcdErrors.userNotFound` if there is no such user.
   */
  async deleteUser(name: string, options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.userDelete, { name }, options);
  }

  /**
   * Replaces a user's password.
   *
   * @throws `etcdErrors.userNotFound` if there is no such user.
   */
  async changePassword(name: string, password: string, options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.userChangePassword, { name, password }, options);
  }

  /** Lists the names of all users. */
  async users(options?: CallOptions): Promise<readonly string[]> {
    return (await this.#connection.call(unaryMethods.userList, {}, options)).users;
  }

  /**
   * Lists the roles of `user`, or all roles if `user` is omitted.
   *
   * @throws `etcdErrors.userNotFound` if there is no such user.
   */
  async roles(user?: string, options?: CallOptions): Promise<readonly string[]> {
    if (user === undefined) {
      return (await this.#connection.call(unaryMethods.roleList, {}, options)).roles;
    }
    return (await this.#connection.call(unaryMethods.userGet, { name: user }, options)).roles;
  }

  /**
   * Adds a role that has no permissions yet.
   *
   * @throws `etcdErrors.roleAlreadyExist` if the name is taken.
   */
  async addRole(name: string, options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.roleAdd, { name }, options);
  }

  /**
   * Deletes a role, and revokes it from all users.
   *
   * @throws `etcdErrors.roleNotFound` if there is no such role.
   */
  async deleteRole(role: string, options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.roleDelete, { role }, options);
  }

  /**
   * Grants a role to a user.
   *
   * @throws `etcdErrors.userNotFound` or `etcdErrors.roleNotFound` if either does not exist.
   */
  async grantRole(user: string, role: string, options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.userGrantRole, { user, role }, options);
  }

  /**
   * Revokes a role from the user `name`.
   *
   * @throws `etcdErrors.roleNotGranted` if the user does not have the role.
   */
  async revokeRole(name: string, role: string, options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.userRevokeRole, { name, role }, options);
  }

  /**
   * Lists the permissions of a role.
   *
   * @throws `etcdErrors.roleNotFound` if there is no such role.
   */
  async permissions(role: string, options?: CallOptions): Promise<readonly Permission[]> {
    const { perm } = await this.#connection.call(unaryMethods.roleGet, { role }, options);
    return perm.map(({ permType, key, rangeEnd }) => ({
      type: permissionName(permType),
      from: keyTextOf(key),
      to: keyTextOf(rangeEnd),
    }));
  }

  /**
   * Gives a role access to a key, prefix or range.
   *
   * @throws `etcdErrors.roleNotFound` if there is no such role.
   */
  async grantPermission(
    role: string,
    type: PermissionType,
    target: Target,
    options?: CallOptions,
  ): Promise<void> {
    const perm = {
      permType: oneOf('the permission type', type, PERMISSIONS),
      ...permittedRange(target),
    };
    await this.#connection.call(unaryMethods.roleGrantPermission, { name: role, perm }, options);
  }

  /**
   * Removes a permission from a role.
   *
   * @throws `etcdErrors.permissionNotGranted` unless a permission has exactly this target.
   */
  async revokePermission(role: string, target: Target, options?: CallOptions): Promise<void> {
    const request = { role, ...permittedRange(target) };
    await this.#connection.call(unaryMethods.roleRevokePermission, request, options);
  }
}

checkCalls('auth.', Auth.prototype, {
  enable: [0, CALL_OPTIONS],
  disable: [0, CALL_OPTIONS],
  isEnabled: [0, CALL_OPTIONS],
  addUser: [2, CALL_OPTIONS],
  deleteUser: [1, CALL_OPTIONS],
  changePassword: [2, CALL_OPTIONS],
  users: [0, CALL_OPTIONS],
  roles: [1, CALL_OPTIONS],
  addRole: [1, CALL_OPTIONS],
  deleteRole: [1, CALL_OPTIONS],
  grantRole: [2, CALL_OPTIONS],
  revokeRole: [2, CALL_OPTIONS],
  permissions: [1, CALL_OPTIONS],
  grantPermission: [3, CALL_OPTIONS],
  revokePermission: [2, CALL_OPTIONS],
});

/** An entry of the cluster's member list. */
interface ClusterMember {
  /** The member ID in hexadecimal. */
  readonly id: string;
  /** The member's name. It is empty until the member has started for the first time. */
  readonly name: string;
  /** The URLs at which other members reach it. */
  readonly peerUrls: readonly string[];
  /** The URLs that it advertises to clients. They are empty until it has started. */
  readonly clientUrls: readonly string[];
  /** Whether it is a learner, which replicates the log but does not vote. */
  readonly isLearner: boolean;
}

/**
 * Lists and changes the members of a cluster. Get it from `client.cluster`. Member IDs are
 * hexadecimal strings, as etcd prints them. Any other ID causes a `TypeError`.
 */
export class Cluster {
  readonly #connection: Connection;

  /** @internal */
  constructor(connection: Connection) {
    this.#connection = connection;
  }

  /** Lists all members, including learners. The read is linearizable, so it needs a quorum. */
  async members(options?: CallOptions): Promise<readonly ClusterMember[]> {
    const request = { linearizable: true };
    const response = await this.#connection.call(unaryMethods.memberList, request, options);
    return response.members.map(memberOf);
  }

  /**
   * Adds a member to the member list. You then have to start it with
   * `--initial-cluster-state=existing`. It is a voting member unless `isLearner` is true.
   *
   * @throws `etcdErrors.peerUrlExist` if another member has one of the URLs.
   * @throws `etcdErrors.unhealthy` or `etcdErrors.memberNotEnoughStarted` if the change could cost
   * the cluster its quorum.
   */
  async add(
    peerUrls: readonly string[],
    options: CallOptions & { readonly isLearner?: boolean } = {},
  ): Promise<ClusterMember> {
    const request = { peerUrls, isLearner: options.isLearner ?? false };
    const { member } = await this.#connection.call(unaryMethods.memberAdd, request, options);
    return memberOf(must(member, 'whoever was added is in the answer'));
  }

  /**
   * Removes a member from the cluster.
   *
   * @throws `etcdErrors.memberNotFound` if there is no such member.
   * @throws `etcdErrors.unhealthy` or `etcdErrors.memberNotEnoughStarted` if the change could cost
   * the cluster its quorum.
   */
  async remove(id: string, options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.memberRemove, { id: idOf(id) }, options);
  }

  /**
   * Replaces a member's peer URLs.
   *
   * @throws `etcdErrors.memberNotFound` if there is no such member.
   */
  async update(id: string, peerUrls: readonly string[], options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.memberUpdate, { id: idOf(id), peerUrls }, options);
  }

  /**
   * Promotes a learner to a voting member.
   *
   * @throws `etcdErrors.learnerNotReady` if it has not caught up with the leader.
   * @throws `etcdErrors.memberNotLearner` if it already votes.
   */
  async promote(id: string, options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.memberPromote, { id: idOf(id) }, options);
  }

  /**
   * Promotes a learner and removes a voter in one change, after which the voter exits. The client
   * finds the leader, if necessary at its advertised URLs. Repeating the call is safe.
   *
   * @throws a `ClientError` that names the cause, unless all members respond and run etcd-node, and
   * the learner has caught up.
   */
  async replace(voterId: string, learnerId: string, options?: CallOptions): Promise<void> {
    const request = { voterId: idOf(voterId), learnerId: idOf(learnerId) };
    await replaceAtLeader(this.#connection, request, options);
  }
}

checkCalls('cluster.', Cluster.prototype, {
  members: [0, CALL_OPTIONS],
  add: [1, [...CALL_OPTIONS, 'isLearner']],
  remove: [1, CALL_OPTIONS],
  update: [2, CALL_OPTIONS],
  promote: [1, CALL_OPTIONS],
  replace: [2, CALL_OPTIONS],
});

/** The state of one member, as `etcdctl endpoint status` shows it. */
interface Status {
  /** The member's ID in hexadecimal. */
  readonly memberId: string;
  /** The leader's member ID, or `'0'` if the member knows of no leader. */
  readonly leader: string;
  /** The etcd version that the member reports. */
  readonly version: string;
  /** The size of the database in bytes. */
  readonly dbSize: number;
  /** How many bytes of the database are in use. */
  readonly dbSizeInUse: number;
  /** The member's current Raft term. */
  readonly raftTerm: number;
  /** The member's Raft commit index. */
  readonly raftIndex: number;
  /** Whether the member is a learner. */
  readonly isLearner: boolean;
  /** Descriptions of current problems, such as active alarms or a missing leader. */
  readonly errors: readonly string[];
}

/** An active alarm. */
interface Alarm {
  /** The ID of the affected member, in hexadecimal. */
  readonly memberId: string;
  /** `NOSPACE` means that the quota is used up, and `CORRUPT` that a corruption check failed. */
  readonly type: keyof typeof AlarmType;
}

/** Status, alarms, defragmentation and snapshots. Get it from `client.maintenance`. */
export class Maintenance {
  readonly #connection: Connection;

  /** @internal */
  constructor(connection: Connection) {
    this.#connection = connection;
  }

  /** Returns the status of the member at the client URL `endpoint`. */
  async status(endpoint: string, options: CallOptions = {}): Promise<Status> {
    const call = { ...options, endpoint };
    const response = await this.#connection.call(unaryMethods.status, {}, call);
    const { version, dbSize, dbSizeInUse, raftTerm, raftIndex, isLearner, errors } = response;
    const memberId = hexId(must(response.header, 'a response has a header').memberId);
    const leader = hexId(response.leader);
    const sizes = { dbSize, dbSizeInUse };
    return { memberId, leader, version, ...sizes, raftTerm, raftIndex, isLearner, errors };
  }

  /** Lists the active alarms of all members. */
  async alarms(options?: CallOptions): Promise<readonly Alarm[]> {
    const request = { action: AlarmAction.GET };
    const { alarms } = await this.#connection.call(unaryMethods.alarm, request, options);
    return alarms.map(({ memberId, alarm }) => ({
      memberId: hexId(memberId),
      type: alarmName(alarm),
    }));
  }

  /** Clears an alarm. Fix its cause first. */
  async disarm(alarm: Alarm, options?: CallOptions): Promise<void> {
    checkFields('an alarm', alarm, ['memberId', 'type']);
    const type = oneOf('the alarm type', alarm.type, AlarmType);
    const request = { action: AlarmAction.DEACTIVATE, memberId: idOf(alarm.memberId), alarm: type };
    await this.#connection.call(unaryMethods.alarm, request, options);
  }

  /** Defragments the member at `endpoint`. Go's etcd blocks requests meanwhile. */
  async defragment(endpoint: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.call(unaryMethods.defragment, {}, { ...options, endpoint });
  }

  /**
   * Transfers leadership to the member with the ID `to`.
   *
   * @throws `etcdErrors.notLeader` unless `endpoint` is a client URL of the current leader.
   * @throws `etcdErrors.badLeaderTransferee` unless `to` is a voting member.
   */
  async moveLeader(endpoint: string, to: string, options: CallOptions = {}): Promise<void> {
    const request = { targetId: idOf(to) };
    await this.#connection.call(unaryMethods.moveLeader, request, { ...options, endpoint });
  }

  /**
   * Streams a snapshot file for `etcdutl snapshot restore`. An explicit `timeoutMs` limits the
   * whole transfer. The client's default timeout limits only opening the stream.
   *
   * @example
   * ```ts
   * import { writeFile } from 'node:fs/promises';
   *
   * await writeFile('backup.db', client.maintenance.snapshot());
   * ```
   */
  async *snapshot(options?: CallOptions): AsyncGenerator<Uint8Array, void, undefined> {
    const chunks = streamOf(this.#connection, streamMethods.snapshot, [{}], options);
    for await (const { blob } of chunks) yield blob;
  }
}

checkCalls('maintenance.', Maintenance.prototype, {
  status: [1, CALL_OPTIONS],
  alarms: [0, CALL_OPTIONS],
  disarm: [1, CALL_OPTIONS],
  defragment: [1, CALL_OPTIONS],
  moveLeader: [2, CALL_OPTIONS],
  snapshot: [0, CALL_OPTIONS],
});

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
