/**
 * What every call passes before its service sees it, whichever way it came (etcd's interceptors):
 * a learner serves little, the client API version must be text, and who requires a leader gets none
 * of the waiting.
 *
 * It knows the streams that are open, to end them when the leader is lost or the member stops.
 */

import { ROOT } from '../../auth/auth-store.ts';
import { type EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { RequestBudget } from '../../base/memory-budget.ts';
import { RateBudget } from '../../h2/rate-budget.ts';
import type { Replica } from '../../replica/replica.ts';
import type { Caller } from './access.ts';
import { type Input, type Output, requestOf, type StreamMethod, type UnaryMethod } from './rpc.ts';

export interface RpcGate {
  unary(method: UnaryMethod, request: Uint8Array, caller: Caller): Uint8Array | Promise<Uint8Array>;
  stream(method: StreamMethod, caller: Caller, output: Output<Uint8Array>): Input<Uint8Array>;
  tick(nowMs: number): void;
  /** Ends every stream and refuses new calls. */
  close(): void;
}

/** etcd: election timeouts without a leader after which streams are ended. */
const LEADERLESS_TIMEOUTS_MAX = 3;

interface OpenStream {
  readonly output: Output<Uint8Array>;
  readonly requiresLeader: boolean;
}

export function createRpcGate(
  replica: Pick<Replica, 'lead' | 'isLearner'>,
  electionTimeoutMs: number,
): RpcGate {
  const streams = new Set<OpenStream>();
  const budget = new RequestBudget();
  let closed = false;
  let leaderlessSinceMs: number | null = null;
  const requiresLeader = (caller: Caller): boolean => caller.metadata('hasleader') === 'true';
  const admit = (caller: Caller, servesLearner: () => boolean): void => {
    if (closed) throw errors.stopped;
    if (replica.isLearner && !servesLearner()) throw errors.notSupportedForLearner;
    const version = caller.metadata('client-api-version');
    if (version !== null && !isUtf8(version)) throw errors.invalidClientApiVersion;
    if (replica.lead === null && requiresLeader(caller)) throw errors.noLeader;
  };
  const endStreams = (which: (stream: OpenStream) => boolean, error: EtcdError): void => {
    for (const stream of [...streams]) {
      if (!which(stream)) continue;
      streams.delete(stream);
      stream.output.end(error);
    }
  };
  return {
    unary(method, request, caller) {
      admit(caller, () => learnerAnswers(method, request));
      if (!RequestBudget.counts(request.length)) return method.call(request, caller);
      return withinBudget(budget, request.length, () => method.call(request, caller));
    },
    stream(method, caller, output) {
      admit(caller, () => method.learner === 'ALWAYS');
      const stream = { output, requiresLeader: requiresLeader(caller) };
      const input = method.open(caller, output);
      streams.add(stream);
      return {
        message: (request) => input.message(request),
        halfClose: () => input.halfClose(),
        close() {
          streams.delete(stream);
          input.close();
        },
      };
    },
    tick(nowMs) {
      if (replica.lead !== null) {
        leaderlessSinceMs = null;
        return;
      }
      leaderlessSinceMs ??= nowMs;
      if (nowMs - leaderlessSinceMs < LEADERLESS_TIMEOUTS_MAX * electionTimeoutMs) return;
      endStreams((stream) => stream.requiresLeader, errors.noLeader);
    },
    close() {
      closed = true;
      endStreams(() => true, errors.stopped);
    },
  };
}

/** A cancelled call counts until its work is done: a queued proposal still holds its bytes. */
function withinBudget(
  budget: RequestBudget,
  bytes: number,
  call: () => Uint8Array | Promise<Uint8Array>,
): Uint8Array | Promise<Uint8Array> {
  if (!budget.admit(bytes)) throw errors.overloaded;
  const release = (): void => budget.release(bytes);
  let response: Uint8Array | Promise<Uint8Array> | undefined;
  try {
    response = call();
    return response;
  } finally {
    if (response instanceof Promise) response.then(release, release);
    else release();
  }
}

/** Whether a learner, which may lag behind for long, answers this call. */
function learnerAnswers({ learner, request }: UnaryMethod, bytes: Uint8Array): boolean {
  if (learner !== 'SERIALIZABLE') return learner === 'ALWAYS';
  const asked = requestOf(request.decode, bytes) as { readonly serializable?: boolean };
  return asked.serializable === true;
}

/** Header values arrive as latin1, one character per byte. */
function isUtf8(text: string): boolean {
  for (let i = 0; i < text.length; i++) {
    if (text.charCodeAt(i) >= 0x80) {
      const bytes = Buffer.from(text, 'latin1');
      return Buffer.from(bytes.toString('utf8')).equals(bytes);
    }
  }
  return true;
}

export interface UserLimitDeps {
  readonly perSecond: number;
  /** The name that a caller goes by; '' for none. */
  readonly nameOf: (caller: Caller) => string;
  readonly monotonic: () => number;
}

/**
 * The same gate, with so many requests per second for each user, and for each address of callers
 * who are nobody; beyond them it refuses with `ResourceExhausted`. An extension that is off unless
 * it is asked for. What is said on an open stream is bounded elsewhere, and root is not held up, so
 * that somebody can still see to things.
 *
 * Limits: limits.userBudgetsMax callers are told apart; the one that was idle longest is forgotten.
 */
export function limitedPerUser(gate: RpcGate, deps: UserLimitDeps): RpcGate {
  const budgets = new Map<string, RateBudget>();
  const admit = (caller: Caller): void => {
    const user = deps.nameOf(caller);
    if (user === ROOT) return;
    const nowMs = deps.monotonic();
    const key = user === '' ? hostOf(caller) : `user ${user}`;
    const budget = budgets.get(key) ?? new RateBudget(deps.perSecond, deps.perSecond, nowMs);
    // The one used last is the last in the map.
    budgets.delete(key);
    budgets.set(key, budget);
    if (budgets.size > limits.userBudgetsMax) budgets.delete(budgets.keys().next().value ?? '');
    if (!budget.take(nowMs)) throw errors.overloaded;
  };
  return {
    ...gate,
    unary(method, request, caller) {
      admit(caller);
      return gate.unary(method, request, caller);
    },
    stream(method, caller, output) {
      admit(caller);
      return gate.stream(method, caller, output);
    },
  };
}

function hostOf({ address = '' }: Caller): string {
  return address.replace(/:\d+$/, '');
}
