// One call from the gRPC transport to its handler and back, and what the metrics learn of it.
import { describe, expect, it, vi } from 'vitest';
import { HandClock } from '../../../test/support/hand-clock.ts';
import { newAccount, newResponseMemory } from '../../../test/support/response-memory.ts';
import { quietBoundary, takeUnexpected } from '../../../test/support/unexpected.ts';
import { must } from '../../base/assert.ts';
import { Code, errors } from '../../base/errors.ts';
import { OrderPolicy } from '../../base/order-policy.ts';
import { KV, Lease } from '../../codec/gen/methods.ts';
import type { GrpcCall } from '../../h2/grpc-call.ts';
import { seededRandom } from '../../platform/random.ts';
import type { Access, Caller } from './access.ts';
import type { CallObserver } from './calls.ts';
import { createGrpc } from './grpc.ts';
import { withJitter } from './jitter.ts';
import { methodsOf, type Output } from './rpc.ts';
import { createRpcGate } from './rpc-gate.ts';

const UNARY = Lease.LeaseGrant.path;
const BIDI = Lease.LeaseKeepAlive.path;
const REQUEST = Uint8Array.of(8, 7);
const MALFORMED = Uint8Array.of(8);
const RESPONSE = { header: null, id: 7n, ttl: 9, error: '' };
const BUG = new Error('bug');

function fail(): never {
  throw BUG;
}

function dispatch(path: string, hasJitter = false) {
  const clock = new HandClock();
  clock.stall(50);
  const input = { message: vi.fn(), halfClose: vi.fn(), close: vi.fn() };
  const service = {
    leaseGrant: vi.fn((_request: unknown, _caller: Caller) => RESPONSE),
    leaseKeepAlive: vi.fn((_caller: Caller, _output: Output<unknown>) => input),
    rangeStream: async () => null,
  };
  const table = {
    LeaseGrant: Lease.LeaseGrant,
    LeaseKeepAlive: Lease.LeaseKeepAlive,
    RangeStream: KV.RangeStream,
  };
  const methods = methodsOf(table, service as never, { admit: () => null } as unknown as Access);
  const seen: string[] = [];
  const observer: CallObserver = {
    started: (_, version) => seen.push(`started ${version}`),
    received: (_, bytes) => seen.push(`received ${bytes}`),
    sent: (_, bytes) => seen.push(`sent ${bytes}`),
    handled: (_, code, seconds) => seen.push(`code ${code} after ${seconds} s`),
    answered: ({ response, ms }) =>
      seen.push(`answered ${response?.length ?? response} after ${ms} ms`),
    receiveFailed: () => seen.push('malformed'),
  };
  const transport = {
    path,
    peer: 'host:1',
    commonName: 'cn',
    cancelled: false,
    bufferedBytes: 3,
    metadata: new Map([['client-api-version', '3.7']]),
    account: newAccount(newResponseMemory()),
    reply: vi.fn(),
    send: vi.fn(),
    end: vi.fn(),
  };
  const call = transport as typeof transport & GrpcCall;
  const gate = createRpcGate({ lead: null, isLearner: false }, 1000);
  const served = hasJitter
    ? withJitter(methods, new OrderPolicy(clock, () => seededRandom(1)), () => false)
    : methods;
  createGrpc(served, { gate, observer, boundary: quietBoundary(), monotonic: clock.monotonic })(
    call,
  );
  clock.stall(2000);
  return {
    call,
    clock,
    service,
    input,
    seen,
    output: () => must(service.leaseKeepAlive.mock.lastCall, 'a stream')[1],
    cancel() {
      transport.cancelled = true;
      call.onCancel?.();
    },
  };
}

it.each([
  ['/etcdserverpb.KV/Nope', 'unknown method Nope for service etcdserverpb.KV'],
  ['/etcdserverpb.K/Put', 'unknown service etcdserverpb.K'],
  ['/a/b/c', 'unknown service a/b'],
  ['a/b/c', 'malformed method name: "a/b/c"'],
])("a call to the unknown path %s fails with UNIMPLEMENTED and grpc-go's message", (path, text) => {
  expect(dispatch(path).call.end.mock.calls).toEqual([[Code.UNIMPLEMENTED, text]]);
});

describe('a unary call', () => {
  it('is executed once, and frees its memory', () => {
    const { call, service, seen } = dispatch(UNARY);
    call.account.reserve(5000);
    for (let i = 0; i < 2; i++) call.onMessage?.(REQUEST);
    call.onHalfClose?.();
    expect(service.leaseGrant).toHaveBeenCalledOnce();
    expect(seen).toEqual([
      'started 3.7',
      'received 2',
      'sent 4',
      'code 0 after 2 s',
      'answered 4 after 2000 ms',
    ]);
    expect([call.account.requestBytes, call.account.connection.calls.size]).toEqual([2, 0]);
  });

  it('ignores the common name of the client certificate if grpc-gateway relayed the call', () => {
    const { call, service } = dispatch(UNARY);
    call.onMessage?.(REQUEST);
    const caller = service.leaseGrant.mock.lastCall?.[1];
    expect(caller).toMatchObject({ commonName: 'cn', address: 'host:1', overGateway: false });
    call.metadata.set('grpcgateway-accept', '');
    expect(caller?.commonName).toBe('');
  });

  it.each([
    ['missing', [], Code.UNKNOWN, /^EOF$/],
    ['malformed', [MALFORMED], Code.INTERNAL, /^grpc: error unmarshalling request: ./],
  ])('fails if its request is %s', (_, requests, code, text) => {
    const { call, seen } = dispatch(UNARY);
    for (const request of requests) call.onMessage?.(request);
    call.onHalfClose?.();
    expect(call.end.mock.calls).toEqual([[code, expect.stringMatching(text)]]);
    expect(seen.at(-1)).toBe(`code ${code} after 2 s`);
  });

  it.each(['handler', 'transport'])(
    'fails with a generic internal error if its %s throws unexpectedly',
    (where) => {
      const { call, service, seen } = dispatch(UNARY);
      (where === 'handler' ? service.leaseGrant : call.reply).mockImplementation(fail);
      call.onMessage?.(REQUEST);
      expect([call.end.mock.calls, takeUnexpected()]).toEqual([
        [[Code.INTERNAL, errors.internal.message]],
        [BUG],
      ]);
      expect(seen.slice(2)).toEqual(['code 13 after 2 s', 'answered null after 2000 ms']);
    },
  );

  it('delayed by jitter keeps a copy of its request, and sends nothing once it is cancelled', async () => {
    const { call, clock, service, seen, cancel } = dispatch(UNARY, true);
    const request = REQUEST.slice();
    call.onMessage?.(request);
    expect(service.leaseGrant).not.toHaveBeenCalled();
    request.fill(0);
    cancel();
    await clock.advance(10);
    expect(service.leaseGrant.mock.lastCall?.[0]).toMatchObject({ ttl: 7 });
    expect([call.reply.mock.calls, seen.length]).toEqual([[], 4]);
  });
});

describe.each([false, true])('a streaming call (jitter enabled: %s)', (hasJitter) => {
  it('keeps the order of its messages, passes on backpressure and ends once', async () => {
    const { call, clock, input, output, seen } = dispatch(BIDI, hasJitter);
    for (const id of [1, 2]) call.onMessage?.(Uint8Array.of(8, id));
    call.onHalfClose?.();
    expect(input.message).toHaveBeenCalledTimes(hasJitter ? 0 : 2);
    await clock.advance(1000);
    expect(input.message.mock.calls.flat()).toEqual([{ id: 1n }, { id: 2n }]);
    const drained = vi.fn();
    output().onDrain(drained);
    for (let i = 0; i < 2; i++) call.onDrain?.();
    expect([output().bufferedBytes, call.account.kind]).toEqual([3, 'watch']);
    for (const response of [RESPONSE, new Uint8Array(9000)]) output().send(response);
    expect(call.send).toHaveBeenCalledTimes(2);
    for (let i = 0; i < 2; i++) {
      output().send(RESPONSE);
      output().end(null);
    }
    call.onMessage?.(REQUEST);
    call.onHalfClose?.();
    expect(seen).toEqual([
      'started 3.7',
      'received 2',
      'received 2',
      'sent 4',
      'sent 9000',
      'sent 4',
      'code 0 after 3 s',
    ]);
    expect(call.end.mock.calls).toEqual([[Code.OK, '']]);
    for (const step of [drained, input.halfClose, input.close]) expect(step).toHaveBeenCalledOnce();
  });

  it('fails when it receives a malformed message', async () => {
    const { call, clock, input, seen } = dispatch(BIDI, hasJitter);
    for (const request of [MALFORMED, REQUEST]) call.onMessage?.(request);
    await clock.advance(10);
    expect(call.end.mock.calls).toEqual([
      [Code.INTERNAL, expect.stringContaining('grpc: failed to unmarshal the received message: ')],
    ]);
    expect(input.message).not.toHaveBeenCalled();
    if (!hasJitter) expect(seen).toContain('malformed');
  });

  it.each(['handler', 'encoding', 'transport'])(
    'fails with INTERNAL on an unexpected exception in its %s',
    async (where) => {
      const { call, clock, input, output, seen } = dispatch(BIDI, hasJitter);
      input.message.mockImplementation(fail);
      call.send.mockImplementation(fail);
      if (where === 'handler') call.onMessage?.(REQUEST);
      else output().send(where === 'encoding' ? null : RESPONSE);
      await clock.advance(10);
      expect([call.end.mock.lastCall?.[0], takeUnexpected().length]).toEqual([Code.INTERNAL, 1]);
      expect(seen).not.toContain('malformed');
    },
  );

  it('to RangeStream is counted as an active download of its connection until it is cancelled', () => {
    const { call, seen, cancel } = dispatch(KV.RangeStream.path, hasJitter);
    const { account } = call;
    call.onMessage?.(Uint8Array.of(24, 1));
    account.reserve(5000);
    expect(account).toMatchObject({ kind: 'read', requestBytes: 2, connection: { downloads: 1 } });
    cancel();
    expect([account.connection.downloads, account.connection.calls.size, seen.at(-1)]).toEqual([
      0,
      0,
      'code 1 after 2 s',
    ]);
  });
});
