/** The client's default environment: real time, system randomness and gRPC over sockets. */

import { hostProcess } from '../base/host.ts';
import { systemClock } from '../platform/clock.ts';
import { systemRandom } from '../platform/random.ts';
import { usesTls } from './options.ts';
import type { ClientRuntime } from './runtime.ts';

/**
 * The key of a hook that throws if simulated code uses a real client. `simulate` sets the hook on
 * `process`, so that every loaded copy of this package sees it.
 */
export const REAL_CALL_CHECK: unique symbol = Symbol.for('etcd-node.realCallCheck');

export const systemRuntime: ClientRuntime = {
  clock: systemClock,
  random: systemRandom,
  checkCaller: () => Reflect.get(hostProcess, REAL_CALL_CHECK)?.(),
  async openChannel(url, options) {
    // Loaded on demand: a program that makes no call does not pay for grpc-js.
    const { openGrpcChannel } = await import('./transport/channel.ts');
    return openGrpcChannel(url, options);
  },
};

/** The runtime of the command-line programs. Like etcd's, they trust the system CAs by default. */
export const programRuntime: Partial<ClientRuntime> = {
  async openChannel(url, options) {
    if (!usesTls(url, options.tls !== undefined)) return systemRuntime.openChannel(url, options);
    const { withSystemTrust } = await import('../tls/dial.ts');
    return systemRuntime.openChannel(url, { ...options, tls: withSystemTrust(options.tls ?? {}) });
  },
};
