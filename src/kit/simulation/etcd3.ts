/**
 * Implements the `etcd3` option: clients of npm's etcd3 that a worker creates get simulated gRPC
 * channels. The library has no global hook, so this patches the connection pool of version 1.1.
 */

import { must } from '../../base/assert.ts';
import type { Stop } from '../../base/ports.ts';
import { ValueError } from '../../base/value-error.ts';
import { refuseIfSimulated } from './confinement.ts';
import { intercept, sharedPatches } from './escapes.ts';
import { currentGlobals, type Globals } from './globals.ts';
import { channelOptionsOf, grpcChannel } from './grpc-channel.ts';

interface Library {
  readonly Etcd3: new (options: object) => { readonly pool?: Partial<Pool> };
  castGrpcError(error: Error): Error;
}

interface Pool {
  options: {
    readonly hosts?: string | readonly string[];
    readonly grpcOptions?: Readonly<Record<string, unknown>>;
  };
  readonly hosts: readonly { readonly host: string; getServiceClient(name: 'Auth'): AuthClient }[];
  readonly authenticator: { getCredentialsFromHost: LogIn };
  /** The pool's constructor calls this before it reads `options`, so a patch can change them. */
  buildAuthentication(): unknown;
  /** etcd3 calls this method of its pool at the start of every call and stream. */
  withConnection(): unknown;
}

type LogIn = (host: string, name: string, password: string, options?: object) => Promise<string>;

interface AuthClient {
  authenticate(
    request: object,
    options: object,
    callback: (error: Error | null, response: { readonly token: string }) => void,
  ): void;
}

const DEFAULT_HOST = '127.0.0.1:2379';
const simulatedPools = new WeakSet<Pool>();
const patchesByClass = new WeakMap<object, () => Stop>();

/** Patches the library until every caller has called the returned function. */
export function simulateEtcd3(module: object): Stop {
  const library = module as Library;
  const prototype = poolPrototypeOf(library);
  const patch = patchesByClass.getOrInsertComputed(prototype, () =>
    sharedPatches(() => patchPool(library, prototype)),
  );
  return patch();
}

function poolPrototypeOf(library: Library): object {
  // This throwaway client opens no connection, because etcd3 connects only on the first call.
  const { pool } = new library.Etcd3({ hosts: 'unused.invalid' });
  const needed = [
    library.castGrpcError,
    pool?.buildAuthentication,
    pool?.withConnection,
    pool?.authenticator?.getCredentialsFromHost,
    pool?.hosts?.[0]?.getServiceClient,
  ];
  if (needed.every((method) => typeof method === 'function')) return Object.getPrototypeOf(pool);
  throw new ValueError('simulate: etcd3 must be the whole module, in version 1.1');
}

function patchPool(library: Library, prototype: object): Stop[] {
  return [
    intercept(prototype, 'buildAuthentication', (_args, callReal, pool: Pool) => {
      const credentials = callReal();
      const globals = currentGlobals();
      if (globals !== undefined) adopt(library, pool, globals);
      return credentials;
    }),
    intercept(prototype, 'withConnection', async (_args, callReal, pool: Pool) => {
      if (!simulatedPools.has(pool)) {
        const advice = 'call new Etcd3() or load its module in the worker';
        refuseIfSimulated('a call of an etcd3 client from outside the simulation', advice);
      }
      return callReal();
    }),
  ];
}

function adopt(library: Library, pool: Pool, globals: Globals): void {
  const { hosts = DEFAULT_HOST, grpcOptions = {} } = pool.options;
  const connections = globals.openChannels([hosts].flat(), channelOptionsOf(grpcOptions));
  const indexOf = (address: string): number => pool.hosts.findIndex(({ host }) => host === address);
  const channelFactoryOverride = (address: string): object =>
    grpcChannel(address, must(connections[indexOf(address)], address), globals.timers.proc);
  pool.options = { ...pool.options, grpcOptions: { ...grpcOptions, channelFactoryOverride } };
  // The library's login ignores `grpcOptions`, so it is redirected to the simulated channel.
  pool.authenticator.getCredentialsFromHost = (address, name, password, options = {}) =>
    new Promise((resolve, reject) => {
      const auth = must(pool.hosts[indexOf(address)], address).getServiceClient('Auth');
      auth.authenticate({ name, password }, options, (error, response) =>
        error ? reject(library.castGrpcError(error)) : resolve(response.token),
      );
    });
  simulatedPools.add(pool);
}
