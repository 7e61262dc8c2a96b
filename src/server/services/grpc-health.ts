/**
 * The gRPC health service. As in etcd, the only service name is '', and it starts as SERVING. With
 * the feature gate `StopGRPCServiceOnDefrag`, it is NOT_SERVING during a Defragment call.
 */

import { Code, EtcdError } from '../../base/errors.ts';
import type { Stop } from '../../base/ports.ts';
import { type HealthCheckResponse, ServingStatus } from '../../codec/gen/grpc.ts';
import type { Health } from '../../codec/gen/methods.ts';
import type { Log } from '../../log/log.ts';
import type { Service } from '../calls/rpc.ts';

const SERVING: HealthCheckResponse = { status: ServingStatus.SERVING };
const NOT_SERVING: HealthCheckResponse = { status: ServingStatus.NOT_SERVING };
const unknownService = new EtcdError(Code.NOT_FOUND, 'unknown service');

/** Logs a status change as etcd does. The empty service name stands for the whole server. */
export function logServingStatus(log: Log, status: 'SERVING' | 'NOT_SERVING', reason = ''): void {
  const fields = { service: '', status };
  const text = 'grpc service status changed';
  if (reason === '') log.info(text, fields);
  else log.warn(text, { ...fields, reason });
}

export class Serving {
  #isServing = true;
  readonly #watchers = new Set<(response: HealthCheckResponse) => void>();

  get response(): HealthCheckResponse {
    return this.#isServing ? SERVING : NOT_SERVING;
  }

  set(isServing: boolean): void {
    if (isServing === this.#isServing) return;
    this.#isServing = isServing;
    for (const watcher of this.#watchers) watcher(this.response);
  }

  watch(watcher: (response: HealthCheckResponse) => void): Stop {
    this.#watchers.add(watcher);
    watcher(this.response);
    return () => this.#watchers.delete(watcher);
  }
}

export function createGrpcHealth(serving: Serving): Service<typeof Health, 'Check' | 'List'> {
  return {
    check({ service }) {
      if (service !== '') throw unknownService;
      return serving.response;
    },

    list: () => ({ statuses: [{ key: { case: 'key', value: '' }, value: serving.response }] }),

    /** Sends the current status and then every change, until the client cancels. */
    watch: ({ service }, caller, output) =>
      new Promise<void>((resolve) => {
        let stop: Stop = () => {};
        if (service === '') stop = serving.watch((response) => output.send(response));
        else output.send({ status: ServingStatus.SERVICE_UNKNOWN });
        caller.onCancel(() => {
          stop();
          resolve();
        });
      }),
  };
}
