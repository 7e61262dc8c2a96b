/**
 * Serves `/v2/members` and `/v2/machines`. The first calls the v3 Cluster service, so v3 auth
 * applies as it does over gRPC. A change also needs the v2 root role while v2 auth is enabled.
 */

import { isEmptyPassword } from '../../auth/token-provider.ts';
import { assert, must } from '../../base/assert.ts';
import { Code, EtcdError, errors } from '../../base/errors.ts';
import { contiguous } from '../../base/message.ts';
import { hexId, type MemberId } from '../../base/types.ts';
import {
  decodeMemberAddResponse,
  encodeMemberAddRequest,
  encodeMemberListRequest,
  encodeMemberRemoveRequest,
  encodeMemberUpdateRequest,
} from '../../codec/gen/etcdserverpb.ts';
import { decode, encode } from '../../codec/wire.ts';
import type { Member } from '../../replica/apply/members.ts';
import { type Caller, LOCAL_CALLER } from '../../server/calls/access.ts';
import { JSON_TYPE } from '../../server/http/http-exchange.ts';
import type { Accounts } from '../accounts.ts';
import { requireRoot } from './auth.ts';
import {
  basicCredentials,
  type Call,
  HttpError,
  JsonFields,
  mediaType,
  respond,
  respondJson,
  respondText,
  TEXT_TYPE,
} from './call.ts';
import type { Context } from './context.ts';

/** The client URLs need no v3 user, because Patroni's `etcd:` section has none. */
export async function serveMachines(context: Context, call: Call): Promise<void> {
  const members = await advertised(context, call, context.replica.view().members.list());
  const urls = members.flatMap(({ clientUrls }) => clientUrls);
  respond(call, 200, ['Content-Type', TEXT_TYPE], urls.sort().join(', '));
}

export async function serveMembers(
  context: Context,
  accounts: Accounts,
  call: Call,
): Promise<void> {
  const name = call.rest.slice(1);
  if (call.method === 'GET') return respondJson(call, 200, await read(context, call, name));
  await context.replication.ready();
  await requireRoot(accounts, call);
  if (call.method === 'POST') {
    const request = encode(encodeMemberAddRequest, {
      peerUrls: peerUrlsIn(call),
      isLearner: false,
    });
    const { member } = decode(
      decodeMemberAddResponse,
      await callV3(context, call, 'MemberAdd', request),
    );
    return respondJson(call, 201, memberJson(must(member, 'the added member')));
  }
  if (name === '') return respondText(call, 405, 'Method Not Allowed');
  if (!/^[0-9a-f]{1,16}$/i.test(name)) throw new HttpError(404, `No such member: ${name}`);
  await change(context, call, BigInt(`0x${name}`) as MemberId);
  respond(call, 204, [], '');
}

/** Returns the cluster's members. Rejects if v3 auth does not allow the caller to list them. */
export async function listMembers(context: Context, call: Call): Promise<readonly Member[]> {
  const { replica } = context;
  if (replica.view().auth.enabled) {
    await callV3(
      context,
      call,
      'MemberList',
      encode(encodeMemberListRequest, { linearizable: false }),
    );
  }
  return replica.view().members.list();
}

function advertised({ gate }: Context, call: Call, members: readonly Member[]) {
  return gate.advertise?.(members, { ...LOCAL_CALLER, address: call.client.peer }) ?? members;
}

async function read(context: Context, call: Call, name: string): Promise<object> {
  const members = await advertised(context, call, await listMembers(context, call));
  if (name === '') return { members: members.map(memberJson) };
  if (name !== 'leader') throw new HttpError(404, 'Not found');
  const leader = members.find(({ id }) => id === context.replica.lead);
  if (leader === undefined) throw new HttpError(503, 'During election');
  return memberJson(leader);
}

async function change(context: Context, call: Call, id: MemberId): Promise<void> {
  try {
    if (call.method === 'DELETE') {
      await callV3(context, call, 'MemberRemove', encode(encodeMemberRemoveRequest, { id }));
    } else {
      const request = encode(encodeMemberUpdateRequest, { id, peerUrls: peerUrlsIn(call) });
      await callV3(context, call, 'MemberUpdate', request);
    }
  } catch (error) {
    if (error !== errors.memberNotFound) throw error;
    throw context.replica.view().members.isRemoved(id)
      ? new HttpError(410, `Member permanently removed: ${hexId(id)}`)
      : new HttpError(404, `No such member: ${hexId(id)}`);
  }
}

function memberJson({ id, name, peerUrls, clientUrls }: Member): object {
  return { id: hexId(id), name, peerURLs: peerUrls, clientURLs: clientUrls };
}

function peerUrlsIn(call: Call): readonly string[] {
  const type = mediaType(call);
  if (type !== JSON_TYPE) throw new HttpError(415, `Bad Content-Type ${type}, accept ${JSON_TYPE}`);
  const urls = JsonFields.parse(call.body).strings('peerurls') ?? [];
  if (urls.length === 0) throw new HttpError(400, 'no valid URLs given');
  return urls;
}

async function callV3(
  context: Context,
  call: Call,
  name: string,
  request: Uint8Array,
): Promise<Uint8Array> {
  const method = context.methods.find(({ path }) => path === `/etcdserverpb.Cluster/${name}`);
  assert(method?.kind === 'unary', 'the Cluster service has this method');
  try {
    const caller: Caller = {
      ...LOCAL_CALLER,
      address: call.client.peer,
      mayUseLearner: call.mayUseLearner,
      commonName: await userOf(context, call),
      get cancelled() {
        return call.cancelled;
      },
    };
    return contiguous(await context.gate.unary(method, request, caller));
  } catch (error) {
    if (error === errors.peerUrlExist) throw new HttpError(409, 'membership: peerURL exists');
    if (error === errors.memberExist) throw new HttpError(409, 'membership: ID exists');
    if (!isAuthError(error)) throw error;
    const needed = name === 'MemberList' ? 'a v3 user' : 'a v3 user with the root role';
    throw new HttpError(
      401,
      `Insufficient credentials: v3 auth is enabled, so this needs ${needed}`,
    );
  }
}

function isAuthError(error: unknown): boolean {
  if (error === errors.userEmpty || error === errors.userNotFound) return true;
  return (
    error instanceof EtcdError &&
    (error.code === Code.PERMISSION_DENIED || error.code === Code.UNAUTHENTICATED)
  );
}

/** Returns the caller's v3 user, from a verified password or a certificate: v2 has no tokens. */
async function userOf({ replica, passwords }: Context, call: Call): Promise<string> {
  const given = basicCredentials(call);
  if (given === null) return call.client.commonName;
  if (!replica.view().auth.enabled) return '';
  if (isEmptyPassword(given.password)) return '';
  const storedHash = (): string =>
    Buffer.from(replica.view().auth.user(given.name)?.password ?? '').toString();
  const hash = storedHash();
  const isValid =
    (await passwords.matches(given.password, hash || null, call)) && hash === storedHash();
  return isValid ? given.name : '';
}
