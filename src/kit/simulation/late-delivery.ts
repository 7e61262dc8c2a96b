/**
 * The `late-delivery` fault: a write times out for its caller and is executed later, as when it was
 * stuck in a proxy or in a follower's queue to the leader. Cancelling the call does not stop it.
 */

import { must } from '../../base/assert.ts';
import { EtcdError, errors } from '../../base/errors.ts';
import { contiguous, type Message } from '../../base/message.ts';
import { ClientError } from '../../client/errors.ts';
import { UnaryCall } from '../../server/calls/calls.ts';
import { requestText, responseText } from './call-text.ts';
import type { SimulatedCluster } from './cluster.ts';
import { remoteCaller, type SentRequest } from './connection.ts';
import { rpcName } from './schedule.ts';
import type { Worker } from './worker.ts';

/**
 * The longest time until the caller of a delayed write gets its timeout error. It is shorter than
 * etcd's request timeout, so that the caller can make more calls before the write is delivered.
 */
const TIMEOUT_MS_MAX = 1000;
/** The interval at which delivery is retried while all members are down. */
const POLL_MS = 100;

export function deliverLate(
  { timeline, frontends }: SimulatedCluster,
  worker: Worker,
  request: SentRequest,
  ms: number,
  onOutcome: () => void,
): void {
  const { path, bytes, metadata } = request;
  const rpc = rpcName(path);
  worker.note(`fault: ${rpc} is delivered ${ms} ms late`, false, requestText(rpc, bytes));
  const timeout = new ClientError({ code: 'UNAVAILABLE', text: errors.timeout.message });
  timeline.after(Math.min(ms / 4, TIMEOUT_MS_MAX), () => request.fail(timeout));

  const deliver = (): void => {
    const frontend = frontends.get(request.url) ?? [...frontends.values()][0];
    if (frontend === undefined) return timeline.after(POLL_MS, deliver);
    const { proc, calls, methods, machine } = frontend;
    const method = must(methods.get(path), 'members serve every client method');
    if (method.kind !== 'unary') throw new Error(`${rpc} is not a unary call`);
    const forget = proc.onExit(onOutcome);
    const report = (outcome: Message | EtcdError): void => {
      if (proc.hasExited) return;
      forget();
      onOutcome();
      const late = `late ${rpc} at ${machine.name}`;
      if (outcome instanceof EtcdError) worker.note(`${late} failed: ${outcome.message}`);
      else worker.note(`${late} finished`, false, responseText(rpc, contiguous(outcome)));
    };
    proc.run(() => new UnaryCall(calls, method, remoteCaller(metadata), report).message(bytes));
  };
  timeline.after(ms, deliver);
}
