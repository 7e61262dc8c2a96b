/** The client's default environment: real time, system randomness and gRPC over sockets. */

import { systemClock } from '../platform/clock.ts';
import { systemRandom } from '../platform/random.ts';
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
