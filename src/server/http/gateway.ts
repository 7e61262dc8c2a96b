/**
 * etcd's JSON gateway: the same methods as gRPC, called with transcoded bodies. Every route takes a
 * POST whose body is the request message. This file finds the route and answers unary methods;
 * streams are in `gateway-stream.ts`.
 */

import { Code, EtcdError, errors } from '../../base/errors.ts';
import type { Caller } from '../calls/access.ts';
import { UnaryCall } from '../calls/calls.ts';
import type { Method, UnaryMethod } from '../calls/rpc.ts';
import { Deadlines } from '../front/http-deadlines.ts';
import { requestFromJson, textBytesMax } from './gateway-request.ts';
import {
  JsonRequests,
  openStream,
  type StreamDeps,
  serveBidi,
  serveServerStream,
} from './gateway-stream.ts';
import { grpcTimeoutMs, HttpCaller } from './http-caller.ts';
import {
  closeWithClient,
  type Exchange,
  readBody,
  sendError,
  sendMessage,
} from './http-exchange.ts';
import type { LineSink } from './json-lines.ts';

interface GatewayDeps extends Omit<StreamDeps, 'deadlines'> {
  readonly methods: readonly Method[];
}

export interface Gateway {
  serve(path: string, exchange: Exchange): void;
  /** Opens a bidirectional stream of JSON requests. Returns `null` if `path` has no such method. */
  open(path: string, caller: Caller, sink: LineSink): JsonRequests | null;
  /** Whether `path` is the route of a bidirectional method. */
  canOpen(path: string): boolean;
  /** The maximum size of one request's JSON. */
  readonly textBytesMax: number;
  /** Fails the calls whose deadline has passed. Called periodically with the monotonic time. */
  tick(nowMs: number): void;
}

export function createGateway(given: GatewayDeps): Gateway {
  const deadlines = new Deadlines(given.calls.monotonic);
  const deps = { ...given, deadlines };
  const routes = new Map<string, Method>();
  for (const method of deps.methods) for (const path of method.post) routes.set(path, method);
  return {
    textBytesMax: textBytesMax(deps.requestBytesMax),
    tick: (nowMs) => deadlines.tick(nowMs),
    canOpen: (path) => routes.get(path)?.kind === 'bidi',
    open(path, caller, sink) {
      const method = routes.get(path);
      if (method?.kind !== 'bidi') return null;
      return new JsonRequests(deps, method, openStream(deps, method, caller, sink));
    },
    serve(path, exchange) {
      const method = routes.get(path);
      if (method === undefined) return sendError(exchange, NOT_FOUND);
      const { request } = exchange;
      if (request.method !== 'POST') return sendError(exchange, METHOD_NOT_ALLOWED);
      const timeoutMs = grpcTimeoutMs(request);
      if (timeoutMs instanceof EtcdError) return sendError(exchange, timeoutMs);
      switch (method.kind) {
        case 'unary':
          return serveUnary(deps, method, exchange, timeoutMs);
        case 'server-stream':
          return serveServerStream(deps, method, exchange, timeoutMs);
        case 'bidi':
          return serveBidi(deps, method, exchange, timeoutMs);
      }
    },
  };
}

const NOT_FOUND = new EtcdError(Code.NOT_FOUND, 'Not Found');
const METHOD_NOT_ALLOWED = new EtcdError(Code.UNIMPLEMENTED, 'Method Not Allowed');

function serveUnary(
  deps: StreamDeps,
  method: UnaryMethod,
  exchange: Exchange,
  timeoutMs: number | null,
): void {
  const caller = new HttpCaller(exchange.request, exchange);
  const refuse = (error: EtcdError): void => sendError(exchange, error);
  const cancel = (error: EtcdError): void => {
    refuse(error);
    caller.cancel();
  };
  deps.deadlines.add(timeoutMs, exchange.response, () => {
    closeWithClient(exchange);
    cancel(errors.deadlineExceeded);
  });
  const onHalfClose = (): void => cancel(errors.contextCanceled);
  const invoke = (body: Buffer | EtcdError): void => {
    // Parse first, so that a malformed body is not counted as a call in the metrics.
    const request = requestFromJson(deps, method, body);
    const call = new UnaryCall(deps.calls, method, caller, (outcome) => {
      if (outcome instanceof EtcdError) return refuse(outcome);
      const rest = sendMessage(exchange, method.response.type, outcome);
      if (rest === null) return;
      const abort = (): unknown => exchange.response.destroy();
      deps.calls.boundary.call(method.path, () => rest, abort);
    });
    call.message(request);
    exchange.client.whenHalfClosed(onHalfClose);
  };
  readBody(deps.requestBytesMax, exchange.request, (body) => {
    if (!caller.cancelled) deps.calls.boundary.call(method.path, () => invoke(body), refuse);
  });
}
