/**
 * Clients that write, read and compare-and-swap, one request at a time, through the services of
 * any member, even an unpublished one. Requests and responses are recorded in the history. A client
 * that gives up may cancel its call.
 */

import { ROOT } from '../../../src/auth/auth-store.ts';
import { must } from '../../../src/base/assert.ts';
import { EtcdError, errors } from '../../../src/base/errors.ts';
import { isDamage, type Random } from '../../../src/base/ports.ts';
import { pairOf, type Target } from '../../../src/client/kv/pairs.ts';
import { rangeRequest } from '../../../src/client/kv/range.ts';
import { deleteRequest, key as keyTest, op, putRequest } from '../../../src/client/kv/txn.ts';
import type {
  DeleteRangeResponse,
  PutResponse,
  RangeRequest,
  TxnResponse,
} from '../../../src/codec/gen/etcdserverpb.ts';
import { oneOf } from '../../../src/kit/simulation/cluster.ts';
import { remoteCaller } from '../../../src/kit/simulation/connection.ts';
import type { Machine, Running } from '../../../src/kit/simulation/machine.ts';
import type { Caller } from '../../../src/server/calls/access.ts';
import type { Kv } from '../../../src/server/services/kv.ts';
import type { Operation, Outcome } from '../../support/history.ts';
import type { Answer, Request, Step } from '../../support/model.ts';
import type { Cluster } from './cluster.ts';
import { type Found, LEADER_KEY, methodsFor, READ_METHODS } from './read-methods.ts';

/** The longer of a client's two timeouts. A call without a response has an unknown outcome. */
const TIMEOUT_MS_MAX = 6000;
/** Makes some entries large enough to need an append message of their own. */
const PADDING = '.'.repeat(700);
export const KEYS = ['k0', 'k1', 'k2', 'k3', 'k4', 'k5', LEADER_KEY] as const;
const BURST_REQUESTS = 40;
const BURST_PAUSE_MS_MAX = 15_000;

type Mutable<T> = { -readonly [K in keyof T]: T[K] };

/** Errors that guarantee that the request was not applied, and never will be. */
const REFUSALS: readonly EtcdError[] = [
  errors.tooManyRequests,
  errors.requestTooLarge,
  errors.deadlineExceeded,
  errors.contextCanceled,
  errors.leaseNotFound,
  errors.authOldRevision,
  errors.userEmpty,
];

export class Client {
  readonly name: string;
  readonly #cluster: Cluster;
  readonly #random: Random;
  #values = 0;
  #reads = 0;
  /** The last value that this client read for each key. */
  readonly #seen = new Map<string, string>();
  /** The machine that this client uses while it is up, or `null` to pick one for each request. */
  readonly #home: Machine | null;
  readonly #onlyReads: boolean;

  constructor(name: string, cluster: Cluster, random: Random) {
    this.name = name;
    this.#cluster = cluster;
    this.#random = random;
    const { machines } = cluster;
    this.#home =
      random.below(2) === 0 ? null : (machines[random.below(cluster.plan.initialMembers)] ?? null);
    this.#onlyReads = this.#home !== null && random.below(2) === 0;
  }

  start(): void {
    this.#later();
  }

  /** Sends the leader requests under a millisecond apart, so that the pacer holds messages. */
  burst(left = BURST_REQUESTS): void {
    const { running, timeline, isInjectingFaults } = this.#cluster;
    if (!isInjectingFaults) return;
    const leader = running.find(({ replica }) => replica.isLeader);
    if (leader === undefined || left === 0) {
      timeline.after(this.#random.below(BURST_PAUSE_MS_MAX), () => this.burst());
      return;
    }
    this.ask(leader, this.#choose(), false, () => {});
    timeline.after(0.8, () => this.burst(left - 1));
  }

  #later(): void {
    const pause = this.#cluster.isInjectingFaults ? 5 + this.#random.below(150) : 100;
    this.#cluster.timeline.after(pause, () => {
      if (!this.#cluster.isOver) this.#next();
    });
  }

  #next(): void {
    const serializable = this.#random.below(20) === 0;
    const any = this.#cluster.anyRunning(this.#random, { learners: serializable });
    const running = this.#home?.running ?? any;
    if (running === null || !this.#cluster.isInjectingFaults) {
      this.#later();
      return;
    }
    const request = serializable || this.#onlyReads ? this.#read() : this.#choose();
    this.ask(running, request, serializable, () => this.#later());
  }

  /** `done` is called once, when the client knows the outcome or has given up. */
  ask(
    running: Running,
    request: Request,
    serializable: boolean,
    done: () => void,
    timeoutMs?: number,
  ): Operation {
    const { timeline, history, trace, judge } = this.#cluster;
    const operation: Mutable<Operation> = {
      client: this.name,
      request,
      start: timeline.step,
      end: null,
      outcome: { case: 'unknown' },
      serializable,
    };
    history.push(operation);
    trace.count(`asked ${request.kind}`);
    let isDone = false;
    const once = (): void => {
      if (isDone) return;
      isDone = true;
      unsubscribe();
      done();
    };
    const unsubscribe = running.proc.onExit(() => timeline.after(0, once));
    const caller = Object.assign(remoteCaller({}), { commonName: ROOT });
    let hadNoLeader = (): boolean => false;
    const cancel = (): void => {
      if (operation.end !== null) return;
      caller.cancel();
      if (request.kind === 'put' && hadNoLeader()) judge.abandoned(request.value);
    };
    timeline.after(timeoutMs ?? (this.#random.below(2) === 0 ? TIMEOUT_MS_MAX : 500), () => {
      if (this.#cluster.clientsCancel) running.proc.run(cancel);
      once();
    });
    const record = (outcome: Outcome): void => {
      if (running.proc.hasExited) return;
      operation.outcome = outcome;
      operation.end = timeline.step;
      trace.count(`heard ${outcome.case}`);
      trace.add(timeline.nowMs, `${this.name} ${describe(request)}: ${describeOutcome(outcome)}`);
      once();
    };
    running.proc.run(() => {
      hadNoLeader = judge.watchLeader(running.replica);
      const called =
        request.kind === 'get'
          ? this.#get(running, rangeRequest(targetOf(request), { serializable }), caller)
          : write(running.api.services.kv, request, caller);
      called.then(
        (response) => {
          const { revision } = must(response.header, 'a response has a header');
          const answer = answerOf(response);
          this.#learn(request, answer.kvs ?? []);
          record({ case: 'ok', revision, answer });
        },
        (error: unknown) => record(this.#outcomeOf(error)),
      );
    });
    return operation;
  }

  /** Uses the methods that can serve the request in turn. */
  async #get(
    running: Running,
    request: RangeRequest,
    caller: ReturnType<typeof remoteCaller>,
  ): Promise<Found> {
    const methods = methodsFor(request);
    const method = must(methods[this.#reads++ % methods.length], 'the index is in range');
    const found = await READ_METHODS[method](running, request, caller);
    this.#cluster.trace.count(`read with ${method}`);
    return found;
  }

  #outcomeOf(error: unknown): Outcome {
    if (isDamage(error)) return { case: 'unknown' };
    if (!(error instanceof EtcdError)) {
      this.#cluster.failed(error);
      return { case: 'unknown' };
    }
    this.#cluster.trace.count(`error: ${error.message}`);
    return { case: REFUSALS.includes(error) ? 'failed' : 'unknown' };
  }

  #learn(request: Request, kvs: readonly { readonly key: string; readonly value: string }[]): void {
    if (request.kind === 'get') for (const { key, value } of kvs) this.#seen.set(key, value);
  }

  #key(): string {
    return oneOf(this.#random, KEYS);
  }

  value(): string {
    const value = `${this.name}.${++this.#values}`;
    return this.#random.below(4) === 0 ? value + PADDING : value;
  }

  #read(): Request {
    if (this.#random.below(5) > 0) return { kind: 'get', key: this.#key() };
    return { kind: 'get', key: 'k', rangeEnd: 'l' };
  }

  #choose(): Request {
    const dice = this.#random.below(100);
    const key = this.#key();
    if (dice < 40) return { kind: 'put', key, value: this.value() };
    if (dice < 70) return this.#read();
    if (dice < 80) return { kind: 'delete', key };
    if (dice < 82) return { kind: 'delete', key: 'k1', rangeEnd: 'k4' };
    return dice < 92 ? this.#swap(key) : this.#batch(key);
  }

  #swap(key: string): Request {
    const operand = this.#seen.get(key);
    const get: Step = { kind: 'get', key };
    const put: Step = { kind: 'put', key, value: this.value() };
    return {
      kind: 'txn',
      compares: [
        operand === undefined
          ? { key, target: 'version', result: '=', operand: 0 }
          : { key, target: 'value', result: '=', operand },
      ],
      success: [put],
      failure: [get],
    };
  }

  #batch(key: string): Request {
    return {
      kind: 'txn',
      compares: [{ key, target: 'createRevision', result: '>', operand: 0 }],
      success: [
        { kind: 'delete', key },
        { kind: 'put', key: 'k', value: this.value() },
        { kind: 'get', key: 'k', rangeEnd: 'l' },
      ],
      failure: [{ kind: 'put', key, value: this.value() }],
    };
  }
}

type Response = PutResponse | DeleteRangeResponse | Found | TxnResponse;

async function write(
  kv: Kv,
  request: Exclude<Request, { kind: 'get' }>,
  caller: Caller,
): Promise<Response> {
  switch (request.kind) {
    case 'put':
      return kv.put(putRequest(request.key, request.value, request), caller);
    case 'delete':
      return kv.deleteRange(deleteRequest(targetOf(request)), caller);
    case 'txn': {
      const compare = request.compares.map(({ key, target, result, operand }) =>
        keyTest(key)[target](result, operand as never),
      );
      const [success, failure] = [request.success.map(opOf), request.failure.map(opOf)];
      return kv.txn({ compare, success, failure }, caller);
    }
  }
}

function targetOf({ key, rangeEnd }: Exclude<Step, { kind: 'put' }>): Target {
  return rangeEnd === undefined ? key : { from: key, to: rangeEnd };
}

function opOf(step: Step) {
  if (step.kind === 'put') return op.put(step.key, step.value, { lease: step.lease ?? 0n }).request;
  return (step.kind === 'get' ? op.range : op.delete)(targetOf(step)).request;
}

function answerOf(response: Response): Answer {
  if ('kvs' in response) return { kvs: response.kvs.map(pairOf) };
  if ('deleted' in response) return { deleted: response.deleted };
  if (!('responses' in response)) return {};
  const steps = response.responses.map((one) => answerOf(must(one.response, 'a response').value));
  return { succeeded: response.succeeded, steps };
}

function describe(request: Request): string {
  return request.kind === 'txn' ? 'txn' : `${request.kind} ${request.key}`;
}

function describeOutcome(outcome: Outcome): string {
  return outcome.case === 'ok' ? `at ${outcome.revision}` : outcome.case;
}
