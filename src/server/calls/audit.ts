/**
 * The audit log, an opt-in extension: one JSON line per completed client request, with the user,
 * remote address, request and outcome.
 *
 * Safety: only fields that `proto/` marks as audited are logged, which excludes values, passwords,
 * hashes and tokens. A unary response waits until its line is written. See `audit-file.ts` for the
 * timeout and for write failures.
 *
 * Limits: if the audited fields exceed `limits.auditRequestBytesMax`, only the request's size is
 * logged. Only v3 calls are audited, not peer requests, HTTP probes, or v2 keys, users and roles.
 */

import type { Boundary } from '../../base/boundary.ts';
import { Code } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { Message } from '../../base/message.ts';
import { messageSchemas } from '../../codec/gen/schema.ts';
import { jsonFromWire } from '../../codec/json.ts';
import { DecodeError } from '../../codec/wire.ts';
import type { Caller } from './access.ts';
import type { AuditFile } from './audit-file.ts';
import { OK, type Outcome, outcomeOf, protocolOf } from './audit-outcomes.ts';
import type { Input, Output, StreamMethod, UnaryMethod } from './rpc.ts';
import type { RpcGate } from './rpc-gate.ts';

interface AuditDeps {
  readonly file: Pick<AuditFile, 'write' | 'written'>;
  /** Returns the caller's user name, or '' if it has none. */
  readonly nameOf: (caller: Caller) => string;
  /** Milliseconds since the epoch. */
  readonly now: () => number;
  readonly boundary: Boundary;
}

type Method = UnaryMethod | StreamMethod;

/** Wraps `gate` so that every call is audited, including those that it rejects. */
export function audited(gate: RpcGate, deps: AuditDeps): RpcGate {
  return {
    ...gate,
    unary(method, request, caller) {
      const record = recorderOf(deps, method, caller);
      const succeed = (response: Message): Message | Promise<Message> => {
        record(fieldsOf(deps, method, request), OK);
        return deps.file.written()?.then(() => response) ?? response;
      };
      const fail = (error: unknown): Promise<never> => {
        record(fieldsOf(deps, method, request), outcomeOf(error));
        const written = deps.file.written();
        if (written === null) throw error;
        return written.then(() => Promise.reject(error));
      };
      try {
        const response = gate.unary(method, request, caller);
        return response instanceof Promise ? response.then(succeed, fail) : succeed(response);
      } catch (error) {
        return fail(error);
      }
    },
    stream: (method, caller, output) => auditedStream(gate, deps, method, caller, output),
  };
}

/**
 * Logs each request of a stream. One that expects a response is logged when that response or the
 * end of the stream gives its outcome.
 */
function auditedStream(
  gate: RpcGate,
  deps: AuditDeps,
  method: StreamMethod,
  caller: Caller,
  output: Output<Message>,
): Input<Uint8Array> {
  const record = recorderOf(deps, method, caller);
  const protocol = protocolOf(method);
  /**
   * The audited fields of the requests that await a response. The list is bounded, because the
   * services fail a stream that has too many such requests.
   */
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
  const seen: Output<Message> = {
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
  // Look up the user before the call, which may itself revoke the token.
  let user = nameOf(caller);
  const remote = caller.address ?? '';
  return (fields: object, outcome: Outcome): void => {
    // Look the user up again if it was unknown: a follower may have applied the entry that issued
    // the token only during the call.
    user ||= nameOf(caller);
    const time = new Date(now()).toISOString();
    const code = CODE_NAMES.get(outcome.code) ?? outcome.code;
    const line = { time, user, remote, method: path, ...fields, ...outcome, code };
    file.write(`${JSON.stringify(line)}\n`);
  };
}

function fieldsOf({ boundary }: AuditDeps, method: Method, request: Uint8Array): object {
  return boundary.run('audit', () => requestFields(method, request)) ?? MALFORMED_FIELDS;
}

/** Logged in place of a request that cannot be decoded, so that it still gets a line. */
const MALFORMED_FIELDS = { malformed: true };

const CODE_NAMES: ReadonlyMap<Code, string> = new Map(
  Object.entries(Code).map(([name, code]) => [code, name]),
);

function requestFields({ request: { type } }: Method, bytes: Uint8Array): object {
  try {
    const request = auditedFields(type, JSON.parse(jsonFromWire(type, bytes)));
    const length = JSON.stringify(request).length;
    return length > limits.auditRequestBytesMax ? { requestBytes: bytes.length } : { request };
  } catch (error) {
    // A RangeError means that the request overflowed the stack or the maximum string length.
    if (error instanceof DecodeError || error instanceof RangeError) return MALFORMED_FIELDS;
    throw error;
  }
}

type Fields = Readonly<Record<string, unknown>>;

function auditedFields(type: string, message: Fields): Fields {
  const fields: Record<string, unknown> = {};
  for (const { name, kind, type: inner, audited } of messageSchemas[type] ?? []) {
    const value = message[name];
    if (!audited || value === undefined) continue;
    const filterValue = (each: unknown) =>
      kind === 'message' ? auditedFields(inner, each as Fields) : each;
    fields[name] = Array.isArray(value) ? value.map(filterValue) : filterValue(value);
  }
  return fields;
}
