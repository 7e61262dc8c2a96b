/**
 * Keeps simulated code away from real servers: its calls on real clients and sockets fail before
 * anything is sent. Code counts as simulated if it runs during a slice (a batch of simulated
 * events) or in a seed's async context. The context is needed because a real timer or I/O can
 * resume a worker between slices, or after the seed has finished.
 */

import { AsyncLocalStorage } from 'node:async_hooks';
import { Socket } from 'node:net';
import { PassThrough } from 'node:stream';
import { hostProcess } from '../../base/host.ts';
import type { Stop } from '../../base/ports.ts';
import { REAL_CALL_CHECK } from '../../client/system-runtime.ts';
import { Escape, intercept, replace, sharedPatches, USE_STATE } from './escapes.ts';

/** Receives the error when a seed's code tries to use a real client or socket. */
export interface Confinement {
  report(found: Escape): void;
}

const USE_OWN_CLIENT =
  "use the worker's client, or set simulateGlobals and " +
  'call connect() or load its module in the worker';
const USE_FAKE = `${USE_STATE}, or for npm's etcd3 set the option etcd3`;

const started = new AsyncLocalStorage<Confinement>();
let inSlice: Confinement | undefined;
let sessionPrototype: object | undefined;

/**
 * Patches real clients and sockets to refuse calls from simulated code. The patches stay until
 * every caller has called the returned function.
 */
export const trapNetwork: () => Stop = sharedPatches(() => [trapClients(), ...trapSockets()]);
const unreachable = new FinalizationRegistry<Stop>((release) => release());

/** Treats `run` and all async work that it starts as simulated while the traps are installed. */
export function confined<T>(confinement: Confinement, run: () => Promise<T>): Promise<T> {
  return started.run(confinement, run);
}

/**
 * Keeps the network traps installed until `confinement` is garbage collected, after which none of
 * its workers can resume.
 */
export function keepConfined(confinement: Confinement): void {
  unreachable.register(confinement, trapNetwork());
}

/**
 * Treats all code as simulated until the returned function is called. This covers code that a
 * worker wakes but that lacks the worker's async context, such as the consumer of a queue.
 */
export function confineSlice(confinement: Confinement): Stop {
  inSlice = confinement;
  return () => {
    inSlice = undefined;
  };
}

/** If simulated code is calling, fails its seed and throws an error that `what` is unsimulated. */
export function refuseIfSimulated(what: string, advice: string): void {
  const found = refusal(what, advice);
  if (found !== null) throw found;
}

function refusal(what: string, advice: string): Escape | null {
  const confinement = started.getStore() ?? inSlice;
  if (confinement === undefined) return null;
  const found = new Escape(`${what} is not simulated, so nothing was sent; ${advice}`);
  confinement.report(found);
  return found;
}

function trapClients(): Stop {
  const ofOtherCopy = Reflect.get(hostProcess, REAL_CALL_CHECK);
  return replace(hostProcess, REAL_CALL_CHECK, () => {
    refuseIfSimulated('a call of a real client', USE_OWN_CLIENT);
    ofOtherCopy?.();
  });
}

/** Destroys sockets that simulated code uses. Libraries handle that like any network error. */
function trapSockets(): Stop[] {
  const isRefused = (socket: Socket): boolean => {
    const found = refusal('real I/O (a network connection)', USE_FAKE);
    if (found !== null) socket.destroy(found);
    return found !== null;
  };
  // Trap only TCP, because stdout can be a `Socket` too.
  const isTcp = (socket: Socket): boolean => socket.connecting || socket.remotePort !== undefined;
  sessionPrototype ??= http2SessionPrototype();
  return [
    intercept(Socket.prototype, 'connect', (_args, callReal, socket: Socket) =>
      isRefused(socket) ? socket : callReal(),
    ),
    intercept(Socket.prototype, 'write', (_args, callReal, socket: Socket) =>
      isTcp(socket) && isRefused(socket) ? false : callReal(),
    ),
    intercept(Socket.prototype, 'end', (_args, callReal, socket: Socket) =>
      isTcp(socket) && isRefused(socket) ? socket : callReal(),
    ),
    // HTTP/2 needs its own patch, because a session does not write through its socket's methods.
    intercept(sessionPrototype, 'request', (_args, callReal) => {
      refuseIfSimulated('real I/O (an HTTP/2 or gRPC call)', USE_FAKE);
      return callReal();
    }),
  ];
}

/** Node does not export `ClientHttp2Session`, so this opens a session on an in-memory stream. */
function http2SessionPrototype(): object {
  const { connect } = hostProcess.getBuiltinModule('node:http2');
  const session = connect('http://unused.invalid', { createConnection: () => new PassThrough() });
  session.destroy();
  return Object.getPrototypeOf(session);
}
