/**
 * Serves calls in the orders that etcd's goroutines can produce: each call, and each direction of
 * a stream, proceeds at its own pace.
 *
 * Invariant: a call takes effect between its request and its response, and a stream keeps the order
 * of its requests and of its responses.
 */

import { Lane, type OrderPolicy } from '../../base/order-policy.ts';
import { isDownload, type Method, type StreamMethod, type UnaryMethod } from './rpc.ts';

/**
 * The size of the largest stream message that may be delayed. Larger messages pass at once, because
 * backpressure does not count the bytes that are queued in a `Lane`.
 */
const WAITING_BYTES_MAX = 8 * 1024;

/**
 * Wraps `methods` so that calls and stream messages are delayed at random.
 *
 * `lags` returns whether this member is also made to lag behind its cluster at random. If so, its
 * stream responses get an occasional long stall. The lag slows writes down, so without the stalls a
 * watcher would never fall several writes behind, as it can on etcd.
 */
export function withJitter(
  methods: readonly Method[],
  orderPolicy: OrderPolicy,
  lags: () => boolean,
): readonly Method[] {
  return methods.map((method) => {
    if (method.kind === 'unary') return unary(method, orderPolicy);
    return isDownload(method) ? method : stream(method, orderPolicy, lags);
  });
}

function unary(method: UnaryMethod, orderPolicy: OrderPolicy): UnaryMethod {
  return {
    ...method,
    async call(request, caller) {
      if (caller.keepsOrder === true) return method.call(request, caller);
      const kept = Buffer.from(request);
      await orderPolicy.moment('call');
      const response = await method.call(kept, caller);
      await orderPolicy.moment('response');
      return response;
    },
  };
}

function stream(method: StreamMethod, orderPolicy: OrderPolicy, lags: () => boolean): StreamMethod {
  return {
    ...method,
    open(caller, output) {
      const requests = new Lane(orderPolicy, 'request');
      const responses = new Lane(orderPolicy, 'event', { stalls: lags() });
      const end = (error: unknown): void => responses.add(() => output.end(error), false);
      const add = (lane: Lane, bytes: number, step: () => void): void =>
        lane.add(() => {
          try {
            step();
          } catch (error) {
            end(error);
          }
        }, bytes <= WAITING_BYTES_MAX);
      const input = method.open(caller, {
        get bufferedBytes() {
          return output.bufferedBytes;
        },
        send: (response) => add(responses, response.length, () => output.send(response)),
        onDrain: (fn) => output.onDrain(fn),
        end,
      });
      return {
        message(request) {
          const kept = Buffer.from(request);
          add(requests, kept.length, () => input.message(kept));
        },
        halfClose: () => add(requests, 0, () => input.halfClose()),
        close() {
          requests.close();
          responses.close();
          input.close();
        },
      };
    },
  };
}
