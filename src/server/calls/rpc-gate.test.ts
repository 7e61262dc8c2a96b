import { beforeEach, describe, expect, it } from 'vitest';
import { FakeCaller, FakeOutput } from '../../../test/support/services.ts';
import { errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { keyFromText, type MemberId } from '../../base/types.ts';
import { encodeRangeRequest } from '../../codec/gen/etcdserverpb.ts';
import { Cluster, KV, Lease, Maintenance, Watch } from '../../codec/gen/methods.ts';
import { encode } from '../../codec/wire.ts';
import { readOptions } from '../../mvcc/range.ts';
import type { Input, StreamMethod, UnaryMethod } from './rpc.ts';
import { createRpcGate, type RpcGate } from './rpc-gate.ts';

const ELECTION_MS = 1000;
const NOTHING = new Uint8Array();
const echo: UnaryMethod = { ...KV.Put, call: (request) => request };

let replica: { lead: MemberId | null; isLearner: boolean };
let gate: RpcGate;
let closed: number;
let nowMs: number;
const endless: StreamMethod = {
  ...Watch.Watch,
  open: () => ({
    message() {},
    halfClose() {},
    close() {
      closed++;
    },
  }),
};

beforeEach(() => {
  replica = { lead: 1n as MemberId, isLearner: false };
  gate = createRpcGate(replica, ELECTION_MS);
  nowMs = 0;
  closed = 0;
});

function caller(headers: Record<string, string> = {}): FakeCaller {
  const fake = new FakeCaller();
  for (const [name, value] of Object.entries(headers)) fake.headers.set(name, value);
  return fake;
}

function open(headers: Record<string, string> = {}): {
  input: Input<Uint8Array>;
  output: FakeOutput<null>;
} {
  const output = new FakeOutput(() => null);
  return { output, input: gate.stream(endless, caller(headers), output) };
}

function pass(ms: number): void {
  gate.tick(nowMs);
  nowMs += ms;
  gate.tick(nowMs);
}

describe('a call', () => {
  it('reaches its handler and returns the response', () => {
    expect(gate.unary(echo, NOTHING, caller())).toBe(NOTHING);
  });

  it.each([
    ['3.7.1', null],
    ['\xc3\xa9', null],
    ['\xff', errors.invalidClientApiVersion],
    ['\xc3', errors.invalidClientApiVersion],
  ])('is accepted only if its client-api-version %j is valid UTF-8', (version, expected) => {
    const call = () => gate.unary(echo, NOTHING, caller({ 'client-api-version': version }));
    if (expected === null) expect(call()).toBe(NOTHING);
    else expect(call).toThrow(expected);
  });

  it('that requires a leader is refused at once when there is none', () => {
    const requiring = caller({ hasleader: 'true' });
    expect(gate.unary(echo, NOTHING, requiring)).toBe(NOTHING);
    replica.lead = null;
    expect(() => gate.unary(echo, NOTHING, requiring)).toThrow(errors.noLeader);
    expect(() => open({ hasleader: 'true' })).toThrow(errors.noLeader);
    expect(gate.unary(echo, NOTHING, caller({ hasleader: 'yes' }))).toBe(NOTHING);
  });

  it.each([
    [Maintenance.Status, NOTHING, true],
    [KV.Range, range(true), true],
    [KV.Range, range(false), false],
    [KV.Put, NOTHING, false],
    [KV.Txn, NOTHING, false],
    [Cluster.MemberList, NOTHING, false],
    [Maintenance.Alarm, NOTHING, false],
    [Maintenance.HashKV, NOTHING, false],
    [Lease.LeaseLeases, NOTHING, false],
  ])(
    'to $path is refused by a learner unless it is a Status call or a serializable read',
    (row, request, served) => {
      const method: UnaryMethod = { ...row, call: echo.call };
      const call = () => gate.unary(method, request, caller({ 'client-api-version': '3.7.1' }));
      replica.isLearner = true;
      if (served) expect(call()).toBe(request);
      else expect(call).toThrow(errors.notSupportedForLearner);
      replica.isLearner = false;
      expect(call()).toBe(request);
    },
  );

  it('to a learner fails as unsupported before its leader requirement and API version are checked', () => {
    replica = Object.assign(replica, { isLearner: true, lead: null });
    const headers = { hasleader: 'true', 'client-api-version': '\xff' };
    expect(() => gate.unary(echo, NOTHING, caller(headers))).toThrow(errors.notSupportedForLearner);
  });

  it('is refused once the member stops', () => {
    gate.close();
    expect(() => gate.unary(echo, NOTHING, caller())).toThrow(errors.stopped);
    expect(() => open()).toThrow(errors.stopped);
  });
});

function range(serializable: boolean): Uint8Array {
  const key = keyFromText('a');
  return encode(encodeRangeRequest, { ...readOptions(key), key, serializable });
}

describe('a stream', () => {
  it('is rejected by a learner, except for Snapshot', () => {
    replica.isLearner = true;
    const snapshot: StreamMethod = {
      ...Maintenance.Snapshot,
      open: endless.open,
    };
    const output = new FakeOutput(() => null);
    gate.stream(snapshot, caller(), output);
    expect(output.ended).toBeUndefined();
    expect(() => open()).toThrow(errors.notSupportedForLearner);
  });

  it('that requires a leader ends after three election timeouts without one', () => {
    const [requiring, other] = [open({ hasleader: 'true' }), open()];
    replica.lead = null;
    pass(3 * ELECTION_MS - 1);
    expect(requiring.output.ended).toBeUndefined();
    pass(1);
    expect(requiring.output.ended).toBe(errors.noLeader);
    expect(other.output.ended).toBeUndefined();
  });

  it('that requires a leader stays open through repeated leaderless periods of two election timeouts', () => {
    const { output } = open({ hasleader: 'true' });
    for (let i = 0; i < 5; i++) {
      replica.lead = null;
      pass(2 * ELECTION_MS);
      replica.lead = 2n as MemberId;
      pass(ELECTION_MS);
    }
    expect(output.ended).toBeUndefined();
  });

  it('fails on shutdown, unless it is already closed', () => {
    const [running, over] = [open(), open()];
    over.input.close();
    gate.close();
    gate.close();
    expect(running.output.ended).toBe(errors.stopped);
    expect(over.output.ended).toBeUndefined();
    expect(closed).toBe(1);
  });
});

it('large requests are refused while requests in flight fill the memory budget', async () => {
  const large = new Uint8Array(limits.requestsBytesMax / 64);
  const settlers: (() => void)[] = [];
  const slow: UnaryMethod = {
    ...echo,
    call: () =>
      new Promise((resolve, reject) => {
        settlers.push(settlers.length % 2 ? () => resolve(NOTHING) : () => reject(errors.timeout));
      }),
  };
  const failing: UnaryMethod = {
    ...echo,
    call() {
      throw errors.keyNotFound;
    },
  };
  // The second round shows that every outcome releases its bytes.
  for (let round = 0; round < 2; round++) {
    expect(gate.unary(echo, large, caller())).toBe(large);
    expect(() => gate.unary(failing, large, caller())).toThrow(errors.keyNotFound);
    const pending = Array.from({ length: 64 }, () => gate.unary(slow, large, caller()));
    expect(() => gate.unary(slow, large, caller())).toThrow(errors.overloaded);
    expect(settlers).toHaveLength(64);
    expect(gate.unary(echo, new Uint8Array(1024), caller())).toHaveLength(1024);
    for (const settle of settlers.splice(0)) settle();
    await Promise.allSettled(pending);
  }
});
