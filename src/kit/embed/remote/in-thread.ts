/** `startEtcdInThread`: a member that keeps responding while the test's own thread is blocked. */

import { Worker } from 'node:worker_threads';
import { ValueError } from '../../../base/value-error.ts';
import type { EtcdClient } from '../../../client/client.ts';
import type { ConnectOptions } from '../../../client/transport/connection.ts';
import type {
  Call,
  CallControls,
  CallFault,
  CallFilter,
  CallHold,
  CallHoldOptions,
  CallLog,
} from '../calls/types.ts';
import { Clients, disconnectsNoticed, mergeOptions } from '../clients.ts';
import { rethrowVisibly } from '../disposal.ts';
import type { DiskFault } from '../faults/disk.ts';
import type { ServerLog } from '../group/server-logs.ts';
import type { ExpiredLease, ExpireOptions } from '../leases/expiry.ts';
import type { ClientLink, LinkOptions } from '../link.ts';
import type { Etcd } from '../member.ts';
import type { EtcdOptions } from '../options.ts';
import { planOf, withDefaultDataDir } from '../options.ts';
import type { Rewindable } from '../state/checkpoints.ts';
import {
  KIT,
  type Kind,
  type Objects,
  OPERATIONS,
  type Operation,
  type Reference,
} from './operations.ts';
import { ThreadChannel } from './thread-channel.ts';

/**
 * Options of `startEtcdInThread`. Some of `EtcdOptions` are missing, because functions cannot be
 * passed to a thread, and a client cannot share the thread's manual time.
 */
export type ThreadOptions = Omit<
  EtcdOptions,
  'logger' | 'onFatal' | 'onRemoved' | 'keepAlive' | 'clientTime'
>;

/** The properties and methods that are the same in `Etcd` and `EtcdInThread`. */
type Shared =
  | 'clientUrls'
  | 'client'
  | 'connectOptions'
  | 'caFile'
  | 'orderSeed'
  | 'program'
  | 'advance'
  | 'expireLeases'
  | 'reset'
  | 'dump'
  | 'history'
  | 'diff'
  | 'close';

/**
 * A member in a worker thread, returned by `startEtcdInThread`. Methods that are synchronous in
 * `Etcd` return a promise here, which resolves once they have taken effect.
 */
export interface EtcdInThread
  extends AsyncDisposable,
    Rewindable,
    ThreadCallControls,
    Pick<Etcd, Shared> {
  /** Makes the disk slow, full or broken. Replaces the previous fault; no argument clears it. */
  disturbDisk(fault?: DiskFault): Promise<ThreadFault>;
  /** Freezes the member like SIGSTOP: connections stay open, and requests wait. */
  pause(): Promise<ThreadFault>;
  /** Shuts the member down until `restart`, as `Etcd.stop` does. */
  stop(): Promise<Pick<ThreadFault, 'optional'>>;
  /** Kills the member without warning, as `Etcd.crash` does. */
  crash(): Promise<Pick<ThreadFault, 'optional'>>;
  /** Starts the member again with its ports and data, as `Etcd.restart` does. */
  restart(): Promise<Pick<ThreadFault, 'optional'>>;
  /** Opens a proxy with its own URLs, on which a client's traffic can be cut, delayed or held. */
  link(options?: Omit<LinkOptions, 'clientTime'>): Promise<ThreadLink>;
  /** Clears all faults. */
  heal(): Promise<void>;
  /**
   * Returns the most recent log lines.
   *
   * @throws `ValueError` without the option `keepLog`.
   */
  serverLog(): Promise<ServerLog>;
  /** Starts an independent in-memory copy on new ports, in the same worker thread. */
  fork(): Promise<EtcdInThread>;
}

/** A handle to a fault injected into a member or link that runs in a worker thread. */
export interface ThreadFault extends AsyncDisposable {
  /** Returns how many calls, messages or writes the fault has affected. */
  hits(): Promise<number>;
  /** Removes this fault and leaves all others in place. */
  clear(): Promise<void>;
  /** Lets the test pass even if this fault has no hit. */
  optional(): Promise<void>;
}

/**
 * A handle to calls that `hold` has stopped in a worker thread. A test that waits synchronously for
 * a held call cannot release it.
 */
export interface ThreadHold extends ThreadFault, Pick<CallHold, 'reached'> {
  /** Lets the held calls continue in order, and holds no more. */
  release(): Promise<void>;
}

/** Fails, holds and lists the calls to a member in a worker thread, like `CallControls`. */
export interface ThreadCallControls extends Pick<CallControls, 'waitForCall'> {
  /** Makes the next matching calls fail, as `CallControls.fail` does. */
  fail(fault?: CallFault): Promise<ThreadFault>;
  /** Holds the next matching call until `release`, as `CallControls.hold` does. */
  hold(options?: CallHoldOptions): Promise<ThreadHold>;
  /** Returns the matching calls since the start or the last `reset`, in order of arrival. */
  calls(filter?: CallFilter): Promise<Call[]>;
  /** Returns the log of calls, faults and leader changes. Read it before `close` frees it. */
  callLog(options?: { readonly last?: number }): Promise<CallLog>;
}

/** A proxy to a member in a worker thread. Its faults affect only the clients that use it. */
export interface ThreadLink
  extends AsyncDisposable,
    ThreadCallControls,
    Pick<ClientLink, 'expireLeases'> {
  /** The link's name in the call log. */
  readonly name: string;
  /** One URL for each client URL of the member. */
  readonly clientUrls: string[];
  /** A client in the test's thread that uses these URLs. It is closed with the link. */
  readonly client: EtcdClient;
  /** Closes open connections, and new ones as they arrive. */
  cut(): Promise<ThreadFault>;
  /** Delays traffic in each direction by a duration such as `'50ms'`, or by milliseconds. */
  delay(duration: string | number): Promise<ThreadFault>;
  /** Connections stay open, but nothing arrives until the fault is cleared. */
  blackHole(): Promise<ThreadFault>;
  /** Drops all data on the open connections without closing them. New connections work. */
  silenceConnections(): Promise<ThreadFault>;
  /** Clears the faults of this link. */
  heal(): Promise<void>;
  /** Closes the link's ports, its connections and `client`. */
  close(): Promise<void>;
}

/**
 * Starts a member in a worker thread. It keeps responding while the test's own thread is blocked,
 * for example in `execFileSync`.
 *
 * @throws The same errors as `startEtcd`.
 * @example
 * ```ts
 * import { execFileSync } from 'node:child_process';
 * import { startEtcdInThread } from 'etcd-node';
 *
 * await using etcd = await startEtcdInThread();
 * execFileSync('etcdctl', ['--endpoints', etcd.clientUrls.join(), 'put', 'a', '1']);
 * console.log(await etcd.dump()); // { a: '1' }
 * ```
 */
export async function startEtcdInThread(options: ThreadOptions = {}): Promise<EtcdInThread> {
  const { kit, settings, isInMemory, program } = withDefaultDataDir(planOf(options));
  if (kit.clientTime === 'manual') {
    throw new ValueError("clientTime: 'manual' does not work across threads: use startEtcd");
  }
  // `execArgv` is empty, so that the worker does not inherit the test's flags, such as loaders.
  const worker = new Worker(new URL('./thread.cjs', import.meta.url), { execArgv: [] });
  const thread = new ThreadChannel(worker);
  // The thread plans the options again, and takes only the kit's names for these settings.
  const { extBehaveAs: _, extOrderSeed: orderSeed = 0, logger: __, ...others } = settings;
  const given = { ...others, ...kit, orderSeed, memory: isInMemory, program: program ?? '' };
  return openMember(thread, () => stubOf(thread, 'kit', KIT).startEtcd(given));
}

async function openMember(
  thread: ThreadChannel,
  create: () => Promise<Reference<'member'>>,
): Promise<EtcdInThread> {
  thread.retain();
  try {
    return memberIn(thread, await create());
  } catch (error) {
    await thread.release();
    throw error;
  }
}

/** Builds the member's proxy object, and adds the clients, which run in the test's thread. */
function memberIn(thread: ThreadChannel, reference: Reference<'member'>): EtcdInThread {
  const {
    expiredLeases,
    checkResettable,
    beginTest: _begin,
    endTest: _end,
    beginCleanup: _cleanUp,
    put: _put,
    ...remote
  } = stubOf(thread, 'member', reference);
  const clients = new Clients();
  const opened: EtcdClient[] = [];
  const connect = (urls: readonly string[], options: ConnectOptions): EtcdClient => {
    const route = (url: string): string | undefined => urls[remote.clientUrls.indexOf(url)];
    const merged = mergeOptions(remote.connectOptions, options);
    const client = clients.connect(urls, merged, null, { route });
    opened.push(client);
    return client;
  };
  const notifyClients = (expired: readonly ExpiredLease[], options?: ExpireOptions) => {
    if (options?.notifyHolder === true) clients.expire(expired.map(({ id }) => BigInt(id)));
    return expired;
  };
  let closed: Promise<void> | null = null;
  const close = (): Promise<void> => {
    // As in the same thread, only the first call reports the faults that have tested nothing.
    if (closed !== null) return closed.catch(() => undefined);
    // The member closes first, so that the clients' last calls do not count as hits.
    const closing = thread.cleanUp(remote.close());
    closed = Promise.allSettled([closing, ...opened.map((client) => client.close())])
      .then(() => closing)
      .finally(() => thread.release());
    return closed;
  };
  return {
    ...remote,
    get clientUrls() {
      return [...remote.clientUrls];
    },
    client: connect(remote.clientUrls, {}),
    async advance(duration) {
      await remote.advance(duration);
      clients.expire(await expiredLeases(clients.leaseIds));
    },
    expireLeases: async (options) => notifyClients(await remote.expireLeases(options), options),
    async reset() {
      await checkResettable();
      clients.reset();
      await remote.reset();
    },
    async link({ name, ...options } = {}) {
      const own = name === undefined ? {} : { name };
      const link = stubOf(thread, 'link', await remote.link(own));
      const client = connect(link.clientUrls, options);
      const close = (): Promise<void> => client.close().then(() => thread.cleanUp(link.close()));
      const expireLeases: ThreadLink['expireLeases'] = async (selection) =>
        notifyClients(await link.expireLeases(selection), selection);
      const clientUrls = [...link.clientUrls];
      return { ...link, clientUrls, client, expireLeases, close, [Symbol.asyncDispose]: close };
    },
    fork: () => openMember(thread, remote.fork),
    close,
    [Symbol.asyncDispose]: () => close().catch(rethrowVisibly),
  };
}

function faultIn(thread: ThreadChannel, fault: Stub<'fault'>): ThreadFault {
  const clear = (): Promise<void> => thread.cleanUp(fault.clear());
  const optional = async (): Promise<void> => void (await fault.optional());
  return { ...fault, clear, optional, [Symbol.asyncDispose]: clear };
}

/**
 * The operations that may leave clients with closed connections. After one of them, the stub waits
 * until the clients in the test's thread have noticed, so that their next call reconnects.
 */
const ENDS_OUTAGE = new Set(['restart', 'reset', 'heal', 'clear']);

type Operations = typeof OPERATIONS;
type ArgumentsOf<Own> = Own extends (...args: infer Arguments) => unknown ? Arguments : [];
type ResultOf<Own> = Own extends (...args: never[]) => infer Result ? Result : Own;

/** The asynchronous form of the method or property `Own`. */
type Method<Own, Row> = Row extends { creates: infer K extends Kind }
  ? (
      ...args: ArgumentsOf<Own>
    ) => Promise<K extends 'fault' ? ThreadFault : K extends 'hold' ? ThreadHold : Reference<K>>
  : ResultOf<Own> extends Promise<unknown>
    ? Own
    : (...args: ArgumentsOf<Own>) => Promise<ResultOf<Own>>;

type Stub<K extends Kind> = Reference<K>['properties'] & {
  [Name in keyof Operations[K] & keyof Objects[K]]: Method<Objects[K][Name], Operations[K][Name]>;
};

/**
 * Builds a local stand-in for an object in the worker thread. It has the properties copied into
 * `reference`, and a method for each operation, which forwards the call to that thread.
 */
function stubOf<K extends Kind>(thread: ThreadChannel, kind: K, reference: Reference<K>): Stub<K> {
  const methods = Object.entries<Operation>(OPERATIONS[kind]).map(([name, operation]) => {
    const { params = {}, creates } = operation;
    const count = Object.keys(params).length;
    const method = async (...args: readonly unknown[]): Promise<unknown> => {
      // Extra arguments are dropped, because they may not be cloneable: a test runner passes its
      // context to `etcd.heal` if that is used as a hook.
      const result = await thread.call(reference.target, name, args.slice(0, count));
      if (ENDS_OUTAGE.has(name)) await disconnectsNoticed();
      if (creates !== 'fault' && creates !== 'hold') return result;
      return faultIn(thread, stubOf(thread, creates, result as Reference<typeof creates>));
    };
    return [name, method];
  });
  return { ...reference.properties, ...Object.fromEntries(methods) };
}
