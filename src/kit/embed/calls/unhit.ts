/**
 * Decides which faults of a store or cluster have tested nothing. Every way to end a test takes its
 * verdict from here: the fixtures, `close`, `reset`, a thread and the control API.
 */

import { type Fault, InjectedFault } from '../../../base/fault.ts';
import type { RpcGate } from '../../../server/calls/rpc-gate.ts';
import type { Journal } from './journal.ts';
import { type Lifetime, nearMisses } from './near-misses.ts';
import { RuleFault } from './rules.ts';
import type { UnhitFault } from './types.ts';

const FAULTS_MAX = 100;
/** This many failed calls are remembered, in case that their client retries them. */
const FAILED_CALLS_MAX = 10_000;

const MISSED = 'was never hit, so it tested nothing.';
const NO_CLIENT = 'tested nothing, because no client ever called this etcd.';
const CONNECT = "Give your service this etcd's clientUrls, and wait for its first call.";
const STARTS_IN_OUTAGE =
  'The kit cannot see a connection that a stopped member refuses. To test a service that starts ' +
  'while etcd is down, connect it through a link, or wait for its first call after a restart. ' +
  "If the test needs no client, call optional() on the operation's result.";
const NEEDS_NO_CALL =
  'If your service need not call etcd here, for example because it serves from a cache, call the ' +
  "fault's optional(). Otherwise aim the fault at the service's calls, and wait for them.";
const HIDDEN =
  "tested nothing, because the kit's client hid it by a retry. Inject the fault on your " +
  "service's link, give it an error code that is not retried, or call its optional().";

interface Injection extends Lifetime {
  readonly fault: InjectedFault<unknown>;
  readonly text: string;
  /** Set if the entry is known from the start to have tested nothing. */
  readonly message?: string;
  /** The number of its hits that a retry has hidden. */
  hidden: number;
  isReported: boolean;
}

/** The handle of an outage. One that nothing tracks stands for a member that was already down. */
export class MemberOutage extends InjectedFault<void> {
  override hits = 1;
  override isActive = false;
}

export class UnhitFaults {
  readonly #log: Journal;
  readonly #pending = new Set<Injection>();
  readonly #injections = new WeakMap<Fault, Injection>();
  /** The faults that have failed each call of the kit's clients, by the call's ID. */
  readonly #failedCalls = new Map<string, Injection[]>();
  #hasClient = false;
  #isCleaningUp = false;

  constructor(log: Journal) {
    this.#log = log;
  }

  /** Starts tracking `fault`. The newest log entry must be that of its injection. */
  add(fault: InjectedFault<unknown>, text: string, message?: string): void {
    this.#prune();
    const injection: Injection = {
      fault,
      text,
      ...(message !== undefined && { message }),
      id: this.#log.lastId,
      endId: Number.POSITIVE_INFINITY,
      hidden: 0,
      isReported: false,
    };
    this.#pending.add(injection);
    this.#injections.set(fault, injection);
    fault.onClear(() => {
      injection.endId = this.#log.lastId;
    });
  }

  /**
   * Tracks an outage, such as a crash. It counts once the store has had a client, unless `message`
   * says why it cannot.
   */
  addOutage(text: string, message?: string): Fault {
    const outage = new MemberOutage();
    if (message !== undefined) outage.hits = 0;
    this.add(outage, text, message);
    return outage;
  }

  noteClient(): void {
    this.#hasClient ||= !this.#isCleaningUp;
  }

  /** Wraps `inner` so that each call counts as a client. */
  gate(inner: RpcGate): RpcGate {
    return {
      ...inner,
      unary: (method, request, caller) => {
        this.noteClient();
        return inner.unary(method, request, caller);
      },
      stream: (method, caller, output) => {
        this.noteClient();
        return inner.stream(method, caller, output);
      },
    };
  }

  /** From now on, a first client is the cleanup's, and does not count. */
  beginCleanup(): void {
    this.#isCleaningUp = true;
  }

  /** Notes that `fault` has failed an attempt of the call with this ID. */
  noteFailure(callId: string, fault: Fault): void {
    const injection = this.#injections.get(fault);
    if (injection === undefined) return;
    const injections = this.#failedCalls.get(callId) ?? [];
    injections.push(injection);
    this.#failedCalls.set(callId, injections);
    const [oldest = ''] = this.#failedCalls.keys();
    if (this.#failedCalls.size > FAILED_CALLS_MAX) this.#failedCalls.delete(oldest);
  }

  hasFailed(callId: string): boolean {
    return this.#failedCalls.has(callId);
  }

  /** Notes that the call with this ID got through, so its caller saw none of the earlier failures. */
  noteSuccess(callId: string): void {
    for (const injection of this.#failedCalls.get(callId) ?? []) {
      injection.hidden++;
      this.#pending.add(injection);
    }
    this.#failedCalls.delete(callId);
  }

  /** Forgets all faults and clients, because the store has been reset. */
  clear(): void {
    this.#pending.clear();
    this.#failedCalls.clear();
    this.#hasClient = false;
    this.#isCleaningUp = false;
  }

  /** The faults that have tested nothing so far. */
  get faults(): Fault[] {
    return this.#unhit().map(({ fault }) => fault);
  }

  list(): UnhitFault[] {
    return this.#unhit()
      .slice(-FAULTS_MAX)
      .map((injection) => this.#describe(injection));
  }

  /** Says why `fault` has tested nothing so far. Returns null if it has, or if it is optional. */
  describe(fault: Fault): UnhitFault | null {
    const injection = this.#injections.get(fault);
    return injection && this.#isUnhit(injection) ? this.#describe(injection) : null;
  }

  /** Returns the messages of the faults that have tested nothing, each of them only once. */
  report(): string[] {
    const unreported = this.#unhit().filter(({ isReported }) => !isReported);
    for (const injection of unreported) injection.isReported = true;
    return unreported.slice(-FAULTS_MAX).map((injection) => this.#describe(injection).message);
  }

  #unhit(): Injection[] {
    return [...this.#pending].filter((injection) => this.#isUnhit(injection));
  }

  #isUnhit(injection: Injection): boolean {
    return !injection.fault.isOptional && !(this.#hasClient && hasHit(injection));
  }

  #prune(): void {
    for (const each of this.#pending) if (!this.#isUnhit(each)) this.#pending.delete(each);
    // Safety: a fault is dropped only in favour of cleared ones that will have the same verdict.
    const cleared = [...this.#pending].filter(({ fault }) => !fault.isActive);
    for (const alike of [cleared.filter(hasHit), cleared.filter((each) => !hasHit(each))]) {
      for (const each of alike.slice(0, -FAULTS_MAX)) this.#pending.delete(each);
    }
  }

  #describe(injection: Injection): UnhitFault {
    const { fault, id, text } = injection;
    const isMissed = fault.hits === 0;
    const close =
      isMissed && fault instanceof RuleFault
        ? nearMisses(fault.rule, injection, this.#log.callsAfter(0))
        : [];
    const lines = [
      injection.message ?? `The fault ${text} ${this.#reasonOf(injection)}`,
      ...(close.length === 0 ? [] : ['These calls came close:']),
      ...close.map((line) => `  ${line}`),
    ];
    return { id, text, nearMisses: close, message: lines.join('\n') };
  }

  #reasonOf(injection: Injection): string {
    const { fault, id } = injection;
    if (fault instanceof MemberOutage) return `${NO_CLIENT} ${STARTS_IN_OUTAGE}`;
    if (fault.hits > 0) return hasHit(injection) ? `${NO_CLIENT} ${CONNECT}` : HIDDEN;
    if (!this.#hasClient) return `${MISSED} No client ever called this etcd. ${CONNECT}`;
    // A later call that came close shows that the service did need etcd. An earlier one may have
    // filled its cache.
    const isMisaimed =
      fault instanceof RuleFault &&
      nearMisses(fault.rule, injection, this.#log.callsAfter(id)).length > 0;
    return isMisaimed ? MISSED : `${MISSED} ${NEEDS_NO_CALL}`;
  }
}

function hasHit({ fault, hidden }: Injection): boolean {
  return fault.hits > hidden;
}
