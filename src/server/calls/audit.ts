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
import { Code, codeOf } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { messageSchemas } from '../../codec/gen/schema.ts';
import { jsonFromWire } from '../../codec/json.ts';
import { DecodeError } from '../../codec/wire.ts';
import type { Caller } from './access.ts';
import type { AuditFile } from './audit-file.ts';
import type { StreamMethod, UnaryMethod } from './rpc.ts';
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
      const record = recordOf(deps, method, caller);
      const succeed = (answer: Uint8Array): Uint8Array | Promise<Uint8Array> => {
        tell(deps, record, { request, code: Code.OK });
        return deps.file.written()?.then(() => answer) ?? answer;
      };
      const fail = (error: unknown): Promise<never> => {
        tell(deps, record, { request, code: codeOf(error) });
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
    stream(method, caller, output) {
      const record = recordOf(deps, method, caller);
      const attempt = <T>(request: Uint8Array | null, run: () => T): T => {
        try {
          return run();
        } catch (error) {
          tell(deps, record, { request, code: codeOf(error) });
          throw error;
        }
      };
      const seen = {
        send: (response: Uint8Array) => output.send(response),
        get bufferedBytes() {
          return output.bufferedBytes;
        },
        onDrain: (fn: () => void) => output.onDrain(fn),
        end(error: unknown) {
          if (error !== null) tell(deps, record, { request: null, code: codeOf(error) });
          output.end(error);
        },
      };
      const input = attempt(null, () => gate.stream(method, caller, seen));
      return {
        message(request) {
          attempt(request, () => input.message(request));
          tell(deps, record, { request, code: Code.OK });
        },
        halfClose: () => input.halfClose(),
        close: () => input.close(),
      };
    },
  };
}

interface Asked {
  readonly user: string;
  readonly remote: string;
  readonly method: Method;
}

/** Who calls is looked at before the call: it may be the one that ends the token. */
function recordOf({ nameOf }: AuditDeps, method: Method, caller: Caller): Asked {
  return { user: nameOf(caller), remote: caller.address ?? '', method };
}

function tell(
  { file, now, boundary }: AuditDeps,
  { user, remote, method }: Asked,
  { request, code }: { readonly request: Uint8Array | null; readonly code: Code },
): void {
  const fields =
    request === null ? {} : boundary.run('audit', () => requestFields(method, request));
  const line = {
    time: new Date(now()).toISOString(),
    user,
    remote,
    method: method.path,
    ...(fields ?? UNTOLD),
    code: CODE_NAMES.get(code) ?? code,
  };
  file.write(`${JSON.stringify(line)}\n`);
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
