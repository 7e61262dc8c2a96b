// The encodings of log entries, and the validation of entries from peers.

import { readFileSync } from 'node:fs';
import { beforeEach, describe, expect, it } from 'vitest';
import { MemoryRows } from '../../../test/support/memory-rows.ts';
import { walEntries } from '../../../test/support/wal-entries.ts';
import { must } from '../../base/assert.ts';
import { errors } from '../../base/errors.ts';
import { EMPTY_BYTES, keyFromText, type MemberId } from '../../base/types.ts';
import { encodeInternalRaftRequest } from '../../codec/gen/etcdserverpb.ts';
import { decodeConfChangeV2, encodeConfChange, encodeConfChangeV2 } from '../../codec/raftpb.ts';
import { decodeV2Request, isV2Request } from '../../codec/v2-request.ts';
import { DecodeError, encode } from '../../codec/wire.ts';
import type { ConfChange, Entry } from '../../raft/messages.ts';
import {
  commandOf,
  encodeJointChange,
  encodeV2Attributes,
  encodeV2ClusterVersion,
  entryProblem,
  jointChangeOf,
  type MemberChange,
} from './entry.ts';
import { type Member, Members } from './members.ts';

const NODE = 7n as MemberId;

function problem(data: Uint8Array, type: Entry['type'] = 'normal'): string | null {
  return entryProblem({ type, term: 1, index: 1, data });
}

function clusterVersion(ver: string): Uint8Array {
  const header = { id: 1n, username: '', authRevision: 0 };
  const request = { case: 'clusterVersionSet', value: { ver } } as const;
  return encode(encodeInternalRaftRequest, { id: 0n, header, request });
}

function change(context: string): Uint8Array {
  const made: ConfChange = {
    id: 1n,
    type: 'add-node',
    nodeId: NODE,
    context: Buffer.from(context),
  };
  return encodeConfChange(made);
}

describe('entry validation accepts', () => {
  it.each([
    ['an empty entry', 'normal', new Uint8Array(0)],
    ['a request', 'normal', clusterVersion('3.6.0')],
    ['a v2 request', 'normal', encodeV2ClusterVersion(1n, '3.4.0')],
    ['a conf change', 'conf-change', change('{"id":7,"peerURLs":["http://a:1"]}')],
    ['the change that leaves a joint configuration', 'conf-change-v2', new Uint8Array(0)],
    [
      'several changes',
      'conf-change-v2',
      encodeJointChange(1n, [{ type: 'remove-node', nodeId: NODE, member: null }]),
    ],
  ] as const)('%s', (_what, type, data) => {
    expect(problem(data, type)).toBe(null);
  });
});

describe('entry validation rejects', () => {
  it.each([
    ['malformed protobuf', 'normal', Buffer.from('ffffff', 'hex')],
    ['a message without a request', 'normal', Buffer.from('a2060208 01'.replace(' ', ''), 'hex')],
    ['an unsupported cluster version', 'normal', clusterVersion('9.9.0')],
    ['a malformed cluster version', 'normal', clusterVersion('nonsense')],
    ['an unsupported v2 cluster version', 'normal', encodeV2ClusterVersion(1n, '9.9.0')],
    ['a malformed conf change', 'conf-change', Buffer.from('0a', 'hex')],
    ['a change of an unknown kind', 'conf-change', Buffer.from('1009', 'hex')],
    ['a change whose member is not JSON', 'conf-change', change('{')],
    ['a change whose member is null', 'conf-change', change('null')],
    [
      'a joint change without members',
      'conf-change-v2',
      encodeConfChangeV2({
        transition: 'auto',
        changes: [{ type: 'add-node', nodeId: NODE }],
        context: Buffer.from('{"requestId":"1"}'),
      }),
    ],
  ] as const)('%s', (_what, type, data) => {
    expect(problem(data, type)).not.toBe(null);
  });
});

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
const bytes = (text: string): Uint8Array => Buffer.from(text, 'hex');

/** As 3.4.23 wrote them into its log: `PUT /0/version` and the attributes of a member. */
const TAIL = '2800320038004800500058006000680070007800800100';
const ascii = (text: string): string => Buffer.from(text).toString('hex');
const VERSION = `0885be${'f8828ebfa8d139'}1203505554${'1a0a'}${ascii('/0/version')}${'2205'}${ascii(
  '3.4.0',
)}${TAIL}`;

const SELF = 0x7628_9e71_d043_4b15n as MemberId;
const memberAttributes = { name: 'm1', clientUrls: ['http://127.0.0.1:21491'] };

describe('a v2 request', () => {
  it('sets the cluster version', () => {
    const request = decodeV2Request(bytes(VERSION));
    expect(commandOf(request)).toEqual({ case: 'clusterVersionSet', value: { ver: '3.4.0' } });
    expect(hex(encodeV2ClusterVersion(request.id, '3.4.0'))).toBe(VERSION);
  });

  it('encodes the name and client URLs of a member', () => {
    const data = encodeV2Attributes(7n, { memberId: SELF, memberAttributes });
    const path = '/0/members/76289e71d0434b15/attributes';
    const value = '{"name":"m1","clientURLs":["http://127.0.0.1:21491"]}';
    expect(hex(data)).toBe(`0807${'1203505554'}1a26${ascii(path)}2235${ascii(value)}${TAIL}`);
    expect(isV2Request(data)).toBe(true);
    expect(commandOf(decodeV2Request(data))).toEqual({
      case: 'clusterMemberAttrSet',
      value: { memberId: SELF, memberAttributes },
    });
  });

  it('reads attributes with keys in any case, and without client URLs', () => {
    const request = { id: 1n, method: 'PUT', path: '/0/members/1f/attributes' };
    expect(commandOf({ ...request, value: '{"NAME":"x"}' })).toEqual({
      case: 'clusterMemberAttrSet',
      value: { memberId: 0x1fn, memberAttributes: { name: 'x', clientUrls: [] } },
    });
    expect(() => commandOf({ ...request, value: 'no' })).toThrow(DecodeError);
    expect(() => commandOf({ ...request, value: '3' })).toThrow(DecodeError);
  });

  it.each([
    ['SYNC', '/', ''],
    ['PUT', '/1/key', 'v'],
    ['PUT', '/0/members/1f/raftAttributes', '{}'],
    ['DELETE', '/0/version', ''],
  ])('%s %s is not translated into a v3 command', (method, path, value) => {
    expect(commandOf({ id: 1n, method, path, value })).toBeNull();
  });
});

describe('isV2Request', () => {
  it('detects every v2 method after an ID of any length', () => {
    for (const id of ['00', '07', 'ffffffffffffffffff01']) {
      for (const method of ['PUT', 'POST', 'DELETE', 'QGET', 'SYNC']) {
        const length = method.length.toString(16).padStart(2, '0');
        expect(isV2Request(bytes(`08${id}12${length}${ascii(method)}1a00`))).toBe(true);
      }
    }
  });

  it('is false for v3 requests with any ID', () => {
    const put = {
      case: 'put',
      value: {
        key: keyFromText('PUT'),
        value: Buffer.from('PUT'),
        lease: 0n,
        prevKv: false,
        ignoreValue: false,
        ignoreLease: false,
      },
    } as const;
    for (const id of [0n, 1n, (1n << 64n) - 1n]) {
      const request = { id, header: { id: 1n, username: '', authRevision: 0 }, request: put };
      expect(isV2Request(encode(encodeInternalRaftRequest, request as never))).toBe(false);
    }
    expect(isV2Request(bytes('22 0a 0a03666f6f'.replaceAll(' ', '')))).toBe(false);
    expect(isV2Request(bytes(''))).toBe(false);
    expect(isV2Request(bytes('08'))).toBe(false);
    // Field 2 is a nested message here, not a method name.
    expect(isV2Request(bytes('080112030801ff'))).toBe(false);
  });
});

describe('the WAL of etcd 3.4.23', () => {
  it('has v2 attribute and version requests that round-trip byte for byte', () => {
    const path = 'test/fixtures/wal/single/0000000000000000-0000000000000000.wal';
    const entries = walEntries(readFileSync(path));
    const old = entries.filter(({ data }) => isV2Request(data));
    const commands = old.map(({ data }) => commandOf(decodeV2Request(data)));
    expect(commands.map((command) => command?.case)).toEqual([
      'clusterMemberAttrSet',
      'clusterVersionSet',
    ]);
    for (const { data } of old) {
      const { id } = decodeV2Request(data);
      const command = must(commandOf(decodeV2Request(data)), 'one of the two');
      if (command.case === 'clusterMemberAttrSet') {
        expect(hex(encodeV2Attributes(id, command.value))).toBe(hex(data));
      } else if (command.case === 'clusterVersionSet') {
        expect(hex(encodeV2ClusterVersion(id, command.value.ver))).toBe(hex(data));
      }
    }
  });
});

const id = (value: bigint) => value as MemberId;
const OLD = id(0xfe9c_64ea_f399_1d47n);
const NEW = id(0xee27_4cac_ce80_4b21n);
const member = (of: MemberId, url: string, more: Partial<Member> = {}): Member => ({
  id: of,
  name: '',
  peerUrls: [url],
  clientUrls: [],
  isLearner: false,
  ...more,
});
const add = (of: MemberId, url: string): MemberChange => ({
  type: 'add-node',
  nodeId: of,
  member: member(of, url),
});
const remove = (of: MemberId): MemberChange => ({ type: 'remove-node', nodeId: of, member: null });
const read = (data: Uint8Array) => jointChangeOf(decodeConfChangeV2(data));

let members: Members;
beforeEach(async () => {
  members = await Members.open(new MemoryRows(), { learnersMax: 1 });
  for (const change of read(encodeJointChange(1n, [add(OLD, 'http://a:1')])).changes) {
    members.apply(change);
  }
});

describe('a joint change', () => {
  it('preserves 64-bit member and request IDs', () => {
    const requestId = (1n << 64n) - 1n;
    const change = read(encodeJointChange(requestId, [remove(OLD), add(NEW, 'http://b:1')]));
    expect(change.requestId).toBe(requestId);
    expect(change.changes.map(({ nodeId }) => nodeId)).toEqual([OLD, NEW]);
  });

  it('is encoded as etcd’s ConfChangeV2', () => {
    const data = encodeJointChange(1n, [remove(OLD), add(NEW, 'http://b:1')], 'joint-explicit');
    const { transition, changes } = decodeConfChangeV2(data);
    expect(transition).toBe('joint-explicit');
    expect(changes).toEqual([
      { type: 'remove-node', nodeId: OLD },
      { type: 'add-node', nodeId: NEW },
    ]);
  });

  it('that is empty decodes to no request ID and no changes, and passes validation', () => {
    expect(read(EMPTY_BYTES)).toEqual({ requestId: null, changes: [] });
    const leave = encodeConfChangeV2({ transition: 'auto', changes: [], context: EMPTY_BYTES });
    expect(read(leave).changes).toEqual([]);
    expect(members.validateAll([])).toBeNull();
  });

  it('is validated in order, so the peer URL of a removed member can be reused', () => {
    const { changes } = read(encodeJointChange(1n, [remove(OLD), add(NEW, 'http://a:1')]));
    expect(members.validateAll(changes)).toBeNull();
    expect(members.validateAll([...changes].reverse())).toBe(errors.peerUrlExist);
    expect(members.list().map((each) => each.id)).toEqual([OLD]);
  });

  it('enforces the learner limit across its changes', () => {
    const learner = (of: bigint, url: string): MemberChange => ({
      type: 'add-learner-node',
      nodeId: id(of),
      member: member(id(of), url, { isLearner: true }),
    });
    const one = read(encodeJointChange(1n, [learner(7n, 'http://c:1')])).changes;
    const two = read(encodeJointChange(1n, [learner(7n, 'http://c:1'), learner(8n, 'http://d:1')]));
    expect(members.validateAll(one)).toBeNull();
    expect(members.validateAll(two.changes)).toBe(errors.tooManyLearners);
    const promoted: MemberChange = { ...learner(7n, ''), type: 'add-node', promote: true };
    const both = read(encodeJointChange(1n, [learner(7n, 'http://c:1'), promoted])).changes;
    for (const change of both) members.apply(change);
    expect(members.get(id(7n))).toMatchObject({ isLearner: false, peerUrls: ['http://c:1'] });
  });

  it('rejects adding a member that it has just removed', () => {
    const { changes } = read(encodeJointChange(1n, [remove(OLD), add(OLD, 'http://b:1')]));
    expect(members.validateAll(changes)).toBe(errors.memberNotFound);
  });
});
