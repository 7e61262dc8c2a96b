/** The metrics of client calls: gRPC's counters for each method, and the bytes transferred. */

import { Code } from '../../base/errors.ts';
import { methodSchemas } from '../../codec/gen/methods.ts';
import type { GrpcMethod, GrpcMethodMetrics, GrpcType } from '../../metrics/grpc-families.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import type { CallObserver } from '../../server/calls/calls.ts';
import type { Method } from '../../server/calls/rpc.ts';
import type { RequestStats } from '../../server/calls/slow-requests.ts';

const GRPC_TYPES = {
  unary: 'unary',
  'server-stream': 'server_stream',
  bidi: 'bidi_stream',
} as const satisfies Readonly<Record<Method['kind'], GrpcType>>;

export function grpcMethods(): readonly GrpcMethod[] {
  return methodSchemas.map(({ service, name, kind }) => {
    // The metrics of most methods are exported from the start, with the value 0. As in etcd, those
    // of the lock and election services appear only on first use. So do those of our extensions.
    const preset = !/^(v3|extpb)/.test(service);
    return { service, method: name, type: GRPC_TYPES[kind], preset };
  });
}

export function callObserver(
  { grpc, network, server }: Metrics,
  stats: RequestStats,
): CallObserver {
  const counts = new Map<Method, GrpcMethodMetrics>();
  const create = ({ service, name }: Method): GrpcMethodMetrics => grpc.method(service, name);
  const of = (method: Method): GrpcMethodMetrics => counts.getOrInsertComputed(method, create);
  /**
   * Returns a lookup of the request counter for a client API version. It remembers the last
   * counter, because nearly all clients report the same version.
   */
  const requestsOf = (type: 'unary' | 'stream') => {
    let version = 'unknown';
    let counter = server.clientRequestsTotal.with({ type, client_api_version: version });
    return (wanted: string) => {
      if (wanted === version) return counter;
      version = wanted;
      counter = server.clientRequestsTotal.with({ type, client_api_version: version });
      return counter;
    };
  };
  const unary = requestsOf('unary');
  const stream = requestsOf('stream');
  const failure = (method: Method, Type: 'receive' | 'send'): void => {
    if (method.kind !== 'bidi') return;
    const API = method.name === 'Watch' ? 'watch' : 'lease-keepalive';
    network.serverStreamFailuresTotal.with({ Type, API }).inc();
  };
  return {
    answered: (call) => stats.answered(call),
    started(method, clientApiVersion) {
      of(method).started++;
      (method.kind === 'unary' ? unary : stream)(clientApiVersion ?? 'unknown').value++;
    },
    received(method, bytes) {
      of(method).received++;
      network.clientGrpcReceivedBytesTotal.value += bytes;
    },
    sent(method, bytes) {
      of(method).sent++;
      network.clientGrpcSentBytesTotal.value += bytes;
    },
    handled(method, code: Code, seconds) {
      // etcd's message counters count attempts to send and receive, even if no message results. So
      // a failed unary call counts as one sent message, and the read that finds the end of a
      // request stream counts as one received message.
      if (method.kind === 'unary' && code !== Code.OK) of(method).sent++;
      if (method.kind === 'bidi') of(method).received++;
      of(method).handled(code, seconds);
    },
    receiveFailed(method) {
      failure(method, 'receive');
    },
  };
}
