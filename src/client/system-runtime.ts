/** The client's default environment: real time, system randomness and gRPC over sockets. */

import { systemClock } from '../platform/clock.ts';
import { systemRandom } from '../platform/random.ts';
import { usesTls } from './options.ts';
import type { ClientRuntime } from './runtime.ts';

export const systemRuntime: ClientRuntime = {
  clock: systemClock,
  random: systemRandom,
  async openChannel(url, options) {
    // Loaded on demand: a program that makes no call does not pay for grpc-js.
    const { openGrpcChannel } = await import('./channel.ts');
    return openGrpcChannel(url, options);
  },
};

/** For the programs. As etcd's do, they trust the system's CAs unless they are given others. */
export const programRuntime: Partial<ClientRuntime> = {
  async openChannel(url, options) {
    if (!usesTls(url, options.tls !== undefined)) return systemRuntime.openChannel(url, options);
    const { withSystemTrust } = await import('../tls/dial.ts');
    return systemRuntime.openChannel(url, { ...options, tls: withSystemTrust(options.tls ?? {}) });
  },
};
