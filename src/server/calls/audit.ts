/**
 * The audit log: one JSON line for every request of a client that was decided, with who asked, from
 * where, for what, and with which outcome. An extension that is off unless it is asked for.
 *
 * Safety: only fields that `proto/` marks as audited are told, so values, passwords, hashes and
 * tokens never are. A unary response waits for its line; `audit-file.ts` says for how long, and
 * what happens to a line that cannot be written.
 *
 * Limits: limits.auditRequestBytesMax bytes of one request. It does not see other members'
 * requests, and not the health and metrics endpoints.
 */

import type { Boundary } from '../../base/boundary.ts';
import { Code } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { messageSchemas } from '../../codec/gen/schema.ts';
import { jsonFromWire } from '../../codec/json.ts';
import { DecodeError } from '../../codec/wire.ts';
import type { Caller } from './access.ts';
import type { AuditFile } from './audit-file.ts';
import { OK, type Outcome, outcomeOf, protocolOf } from './audit-outcomes.ts';
import type { Input, Output, StreamMethod, UnaryMethod } from './rpc.ts';
import type { RpcGate } from './rpc-gate.ts';

export interface AuditDeps {
  readonly file: Pick<AuditFile, 'write' | 'written'>;
  /** The name that a caller goes by; '' for none. */
  readonly nameOf: (caller: Caller) => string;
  /** Milliseconds since the epoch. */
  readonly now: () => number;
  readonly boundary: Boundary;
}

type Method = UnaryMethod | StreamMethod;

/** The same gate, which tells of every call that passes it or is refused. */
export function audited(gate: RpcGate, deps: AuditDeps): RpcGate {
  return {
    ...gate,
    unary(method, request, caller) {
      const record = recorderOf(deps, method, caller);
      const succeed = (answer: Uint8Array): Uint8Array | Promise<Uint8Array> => {
        record(fieldsOf(deps, method, request), OK);
        return deps.file.written()?.then(() => answer) ?? answer;
      };
      const fail = (error: unknown): Promise<never> => {
        record(fieldsOf(deps, method, request), outcomeOf(error));
        const written = deps.file.written();
        if (written === null) throw error;
        return written.then(() => Promise.reject(error));
      };
      try {
        const answer = gate.unary(method, request, caller);
        return answer instanceof Promise ? answer.then(succeed, fail) : succeed(answer);
      } catch (error) {
        return fail(error);
      }
    },
    stream: (method, caller, output) => auditedStream(gate, deps, method, caller, output),
  };
}

/** A request gets its line when a response or the end of the stream decides it. */
function auditedStream(
  gate: RpcGate,
  deps: AuditDeps,
  method: StreamMethod,
  caller: Caller,
  output: Output<Uint8Array>,
): Input<Uint8Array> {
  const record = recorderOf(deps, method, caller);
  const protocol = protocolOf(method);
  /** Limit: each service ends a stream on which too many requests wait. */
  const waiting: object[] = [];
  let ending: Outcome | null = null;
  const finish = (outcome: Outcome): void => {
    ending ??= outcome;
    for (const fields of waiting.splice(0)) record(fields, ending);
  };
  const end = (error: unknown): void => {
    if (error !== null && ending === null && waiting.length === 0) record({}, outcomeOf(error));
    finish(outcomeOf(error));
  };
  const attempt = <T>(run: () => T): T => {
    try {
      return run();
    } catch (error) {
      end(error);
      throw error;
    }
  };
  const seen: Output<Uint8Array> = {
    send(response) {
      const found = deps.boundary.run('audit', () => protocol.read(response));
      const fields = found?.isReply ? waiting.shift() : {};
      if (found && fields) record(fields, found.outcome);
      output.send(response);
    },
    get bufferedBytes() {
      return output.bufferedBytes;
    },
    onDrain: (fn) => output.onDrain(fn),
    end(error) {
      end(error);
      output.end(error);
    },
  };
  const input = attempt(() => gate.stream(method, caller, seen));
  return {
    message(request) {
      const fields = fieldsOf(deps, method, request);
      const awaitsResponse = protocol.awaitsResponse(request);
      if (awaitsResponse) waiting.push(fields);
      try {
        attempt(() => input.message(request));
      } finally {
        if (!awaitsResponse) record(fields, ending ?? OK);
      }
    },
    halfClose: () => attempt(() => input.halfClose()),
    close() {
      finish({ code: Code.CANCELED });
      input.close();
    },
  };
}

function recorderOf({ file, nameOf, now }: AuditDeps, { path }: Method, caller: Caller) {
  // Before the call, which may be the one that revokes the token.
  let user = nameOf(caller);
  const remote = caller.address ?? '';
  return (fields: object, outcome: Outcome): void => {
    // A follower may learn of a new token only during the call.
    user ||= nameOf(caller);
    const time = new Date(now()).toISOString();
    const code = CODE_NAMES.get(outcome.code) ?? outcome.code;
    const line = { time, user, remote, method: path, ...fields, ...outcome, code };
    file.write(`${JSON.stringify(line)}\n`);
  };
}

function fieldsOf({ boundary }: AuditDeps, method: Method, request: Uint8Array): object {
  return boundary.run('audit', () => requestFields(method, request)) ?? UNTOLD;
}

/** Of a request that could not be told, which is no reason to keep silent about it. */
const UNTOLD = { malformed: true };

const CODE_NAMES: ReadonlyMap<Code, string> = new Map(
  Object.entries(Code).map(([name, code]) => [code, name]),
);

function requestFields({ request: { type } }: Method, bytes: Uint8Array): object {
  try {
    const request = told(type, JSON.parse(jsonFromWire(type, bytes)));
    const length = JSON.stringify(request).length;
    return length > limits.auditRequestBytesMax ? { requestBytes: bytes.length } : { request };
  } catch (error) {
    // The latter for what is nested deeper than the stack reaches, or longer than a string may be.
    if (error instanceof DecodeError || error instanceof RangeError) return UNTOLD;
    throw error;
  }
}

type Fields = Readonly<Record<string, unknown>>;

/** The audited fields of a message, given as its JSON. */
function told(type: string, message: Fields): Fields {
  const fields: Record<string, unknown> = {};
  for (const { name, kind, type: inner, audited } of messageSchemas[type] ?? []) {
    const value = message[name];
    if (!audited || value === undefined) continue;
    const tell = (each: unknown) => (kind === 'message' ? told(inner, each as Fields) : each);
    fields[name] = Array.isArray(value) ? value.map(tell) : tell(value);
  }
  return fields;
}
