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
  answerBidi,
  answerServerStream,
  JsonRequests,
  type LineSink,
  openStream,
  type StreamDeps,
} from './gateway-stream.ts';
import { grpcTimeoutMs, HttpCaller } from './http-caller.ts';
import { answerError, answerMessage, type Exchange, readBody } from './http-exchange.ts';

export interface GatewayDeps extends Omit<StreamDeps, 'deadlines'> {
  readonly methods: readonly Method[];
}

export interface Gateway {
  answer(path: string, exchange: Exchange): void;
  /** Opens a stream whose requests come as text; `null` when there is none on that path. */
  open(path: string, caller: Caller, sink: LineSink): JsonRequests | null;
  /** Whether `open` would find one. */
  canOpen(path: string): boolean;
  /** Bytes that the text of one request may have. */
  readonly textBytesMax: number;
  /** Called often with the monotonic time; ends the calls whose deadline has passed. */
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
    answer(path, exchange) {
      const method = routes.get(path);
      if (method === undefined) return answerError(exchange, NOT_FOUND);
      const { request } = exchange;
      if (request.method !== 'POST') return answerError(exchange, METHOD_NOT_ALLOWED);
      const timeoutMs = grpcTimeoutMs(request);
      if (timeoutMs instanceof EtcdError) return answerError(exchange, timeoutMs);
      switch (method.kind) {
        case 'unary':
          return answerUnary(deps, method, exchange, timeoutMs);
        case 'server-stream':
          return answerServerStream(deps, method, exchange, timeoutMs);
        case 'bidi':
          return answerBidi(deps, method, exchange, timeoutMs);
      }
    },
  };
}

const NOT_FOUND = new EtcdError(Code.NOT_FOUND, 'Not Found');
const METHOD_NOT_ALLOWED = new EtcdError(Code.UNIMPLEMENTED, 'Method Not Allowed');

function answerUnary(
  deps: StreamDeps,
  method: UnaryMethod,
  exchange: Exchange,
  timeoutMs: number | null,
): void {
  const caller = new HttpCaller(exchange.request, exchange.client);
  const refuse = (error: EtcdError): void => answerError(exchange, error);
  deps.deadlines.add(timeoutMs, exchange.response, () => {
    refuse(errors.deadlineExceeded);
    caller.cancel();
  });
  const ask = (body: Buffer | EtcdError): void => {
    // Only what is a request counts as a call.
    const request = requestFromJson(deps, method, body);
    const call = new UnaryCall(deps.calls, method, caller, (outcome) => {
      if (outcome instanceof EtcdError) return refuse(outcome);
      const rest = answerMessage(exchange, method.response.type, outcome);
      if (rest === null) return;
      const giveUp = (): unknown => exchange.response.destroy();
      deps.calls.boundary.call(method.path, () => rest, giveUp);
    });
    call.message(request);
  };
  readBody(deps.requestBytesMax, exchange.request, (body) => {
    if (!caller.cancelled) deps.calls.boundary.call(method.path, () => ask(body), refuse);
  });
}
