/** Injects errors into client calls, including streams that are already open. */

import { Code, EtcdError } from '../../base/errors.ts';
import { type Fault, FaultSet } from '../../base/fault.ts';
import {
  BACKGROUND_HEADER,
  isMarkedAsBackground,
  SINGLE_REQUEST_HEADER,
} from '../../client/background.ts';
import type { Rpc } from '../../client/client.ts';
import type { CodeName } from '../../client/errors.ts';
import { methodSchemas } from '../../codec/gen/methods.ts';
import { checkFields } from '../../config/check-fields.ts';
import { ValueError } from '../../config/go-text.ts';
import type { Output } from '../../server/calls/rpc.ts';
import type { RpcGate } from '../../server/calls/rpc-gate.ts';

export interface CallFault {
  /**
   * A method of `client.rpc`, or `get` or `delete`. Open streams of this method fail at once. By
   * default the next request of any method fails, except those that this package's client makes by
   * itself, such as renewals and logins. `client.lock` and `client.campaign` do not use
   * the RPCs of those names, but `leaseGrant`, `txn` and `watch`.
   */
  readonly method?: keyof Rpc | 'get' | 'delete';
  /** The gRPC status. Default: `UNAVAILABLE`, which clients retry where that is safe. */
  readonly code?: CodeName;
  /** The text of the error. */
  readonly message?: string;
  /**
   * How many calls fail. Default: 1. `Infinity` lasts until the fault is cleared. From 100 on it
   * is an outage, which fails the client's own requests too.
   */
  readonly times?: number;
  /** Execute the request, and replace only its response with the error. */
  readonly isCarriedOut?: boolean;
}

interface Rule {
  /** Null matches any method. */
  readonly method: string | null;
  readonly error: EtcdError;
  readonly isCarriedOut: boolean;
  readonly times: number;
}

const FIELDS = {
  method: 'a string',
  code: Object.keys(Code).filter((name) => name !== 'OK'),
  message: 'a string',
  times: 'a number',
  isCarriedOut: 'a boolean',
} as const;

const ALIASES = new Map([
  ['get', 'range'],
  ['delete', 'deleteRange'],
  ['leaseKeepAlives', 'leaseKeepAlive'],
]);

/** A fault for this many calls stands for an outage, and spares no request. */
const OUTAGE_TIMES_MIN = 100;
/** A fault that names one of these is meant for a test's call, not for the client's own checks. */
const FOREGROUND_METHODS = ['Range', 'Txn', 'LeaseRevoke', 'MemberList'];

/** Whether a background request is exempt from a fault. */
function spares({ method, times }: Rule): boolean {
  return times < OUTAGE_TIMES_MIN && (method === null || FOREGROUND_METHODS.includes(method));
}

export class CallFaults {
  readonly #faults = new FaultSet<Rule>();
  /** Open streams, with the names of their methods; null for a stream that is a single call. */
  readonly #streams = new Map<Output<Uint8Array>, string | null>();

  add(given: CallFault): Fault {
    checkFields('fail()', given, FIELDS);
    const { code = 'UNAVAILABLE', times = 1, isCarriedOut = false } = given;
    if (times < 1 || Math.floor(times) !== times) {
      throw new ValueError(`option times must be a positive integer or Infinity, not ${times}`);
    }
    const method = given.method === undefined ? null : protocolName(given.method);
    const error = new EtcdError(
      Code[code],
      given.message ?? 'this call was made to fail by a test',
    );
    const fault = this.#faults.add({ method, error, isCarriedOut, times });
    for (const [output, name] of isCarriedOut ? [] : [...this.#streams]) {
      if (name === null || name !== method) continue;
      if (this.#take(name, false, (rule) => rule === fault.rule)) output.end(error);
    }
    return fault;
  }

  clear(): void {
    this.#faults.clear();
  }

  /** `gate` with these faults in front of it. */
  gate(gate: RpcGate): RpcGate {
    return {
      ...gate,
      unary: (method, request, caller) => {
        const isBackground = caller.metadata(BACKGROUND_HEADER) !== null;
        const rule = this.#take(method.name, isBackground, () => true);
        if (rule === null) return gate.unary(method, request, caller);
        if (!rule.isCarriedOut) throw rule.error;
        return Promise.resolve(gate.unary(method, request, caller)).then(() => {
          throw rule.error;
        });
      },
      stream: (method, caller, output) => {
        const isBackground = caller.metadata(BACKGROUND_HEADER) !== null;
        /** A caller is waiting for the next response. */
        let isAwaited = !isBackground;
        const admit = (isOwn: boolean): void => {
          const rule = this.#take(method.name, isOwn, ({ isCarriedOut }) => !isCarriedOut);
          if (rule !== null) throw rule.error;
        };
        const lose = (): Rule | null => {
          if (!this.#streams.has(output)) return null;
          const isOwn = !isAwaited;
          isAwaited = !isBackground;
          return this.#take(method.name, isOwn, (rule) => rule.isCarriedOut);
        };
        admit(isBackground);
        const input = gate.stream(method, caller, new LossyOutput(output, lose));
        const isSingle = caller.metadata(SINGLE_REQUEST_HEADER) !== null;
        this.#streams.set(output, isSingle ? null : method.name);
        return {
          message(request) {
            const isOwn = method.name === 'Watch' ? isMarkedAsBackground(request) : isBackground;
            admit(isOwn);
            isAwaited ||= !isOwn;
            input.message(request);
          },
          halfClose: () => input.halfClose(),
          close: () => {
            this.#streams.delete(output);
            input.close();
          },
        };
      },
    };
  }

  /** Uses the oldest matching fault once. */
  #take(name: string, isBackground: boolean, matches: (rule: Rule) => boolean): Rule | null {
    const fault = this.#faults.active.find(
      ({ rule }) =>
        (rule.method ?? name) === name && !(isBackground && spares(rule)) && matches(rule),
    );
    if (fault === undefined) return null;
    if (++fault.hits >= fault.rule.times) fault.clear();
    return fault.rule;
  }
}

/** Ends the stream in place of a response whenever `lose` returns a rule. */
class LossyOutput implements Output<Uint8Array> {
  readonly #inner: Output<Uint8Array>;
  readonly #lose: () => Rule | null;

  constructor(inner: Output<Uint8Array>, lose: () => Rule | null) {
    this.#inner = inner;
    this.#lose = lose;
  }

  get bufferedBytes(): number {
    return this.#inner.bufferedBytes;
  }

  send(response: Uint8Array): void {
    const rule = this.#lose();
    if (rule === null) this.#inner.send(response);
    else this.#inner.end(rule.error);
  }

  onDrain(fn: () => void): void {
    this.#inner.onDrain(fn);
  }

  end(error: unknown): void {
    this.#inner.end(error);
  }
}

function protocolName(method: string): string {
  const wanted = (ALIASES.get(method) ?? method).toLowerCase();
  const found = methodSchemas.find(({ name }) => name.toLowerCase() === wanted);
  if (found !== undefined) return found.name;
  throw new ValueError(`unknown method ${method}: use a name from client.rpc, such as put`);
}
