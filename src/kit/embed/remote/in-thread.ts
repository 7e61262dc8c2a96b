/** `startEtcdInThread`: a member that keeps responding while the test's own thread is blocked. */

import type { EtcdClient } from '../../../client/client.ts';
import type { ConnectOptions } from '../../../client/connection.ts';
import type { WithDurations } from '../../../config/duration-options.ts';
import { ValueError } from '../../../config/go-text.ts';
import type {
  Call,
  CallControls,
  CallFault,
  CallFilter,
  CallHold,
  CallHoldOptions,
  CallLog,
} from '../calls/types.ts';
import { Clients, mergeOptions } from '../clients.ts';
import type { DiskFault } from '../faults/disk.ts';
import type { ServerLog } from '../group/server-logs.ts';
import type { LinkOptions } from '../link.ts';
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

/** Functions cannot be passed to a thread, and a client cannot share its time. */
export type ThreadOptions = Omit<
  EtcdOptions,
  'logger' | 'onFatal' | 'onRemoved' | 'keepAlive' | 'clientTime'
>;

type Shared =
  | 'clientUrls'
  | 'client'
  | 'connectOptions'
  | 'caFile'
  | 'advance'
  | 'reset'
  | 'dump'
  | 'history'
  | 'diff'
  | 'close';

/**
 * Has `clientUrls`, `client`, `connectOptions`, `caFile`, `advance`, `reset`, `dump`, `history`,
 * `diff` and `close` as `Etcd` does. Its other methods resolve once they have taken effect.
 */
export interface EtcdInThread
  extends AsyncDisposable,
    Rewindable,
    ThreadCallControls,
    Pick<Etcd, Shared> {
  disturbDisk(fault?: DiskFault): Promise<ThreadFault>;
  pause(): Promise<ThreadFault>;
  link(options?: Omit<LinkOptions, 'clientTime'>): Promise<ThreadLink>;
  heal(): Promise<void>;
  serverLog(): Promise<ServerLog>;
  /** The copy runs in the same thread. */
  fork(): Promise<EtcdInThread>;
}

/** A `Fault` in another thread. */
export interface ThreadFault extends AsyncDisposable {
  hits(): Promise<number>;
  clear(): Promise<void>;
}

/** A `CallHold` in another thread. A test that blocks on the held call cannot release it. */
export interface ThreadHold extends ThreadFault, Pick<CallHold, 'reached'> {
  release(): Promise<void>;
}

/** `CallControls` in another thread. */
export interface ThreadCallControls extends Pick<CallControls, 'waitForCall'> {
  fail(fault?: CallFault): Promise<ThreadFault>;
  hold(options?: CallHoldOptions): Promise<ThreadHold>;
  calls(filter?: CallFilter): Promise<Call[]>;
  /** Read it before `close`, which frees the log. */
  callLog(options?: { readonly last?: number }): Promise<CallLog>;
}

/** A `ClientLink` in another thread. */
export interface ThreadLink extends AsyncDisposable, ThreadCallControls {
  readonly name: string;
  readonly clientUrls: readonly string[];
  readonly client: EtcdClient;
  cut(): Promise<ThreadFault>;
  delay(duration: string | number): Promise<ThreadFault>;
  blackHole(): Promise<ThreadFault>;
  silenceConnections(): Promise<ThreadFault>;
  heal(): Promise<void>;
  close(): Promise<void>;
}

/** Starts a member in a thread, for tests that use `execFileSync`. Rejects as `startEtcd`. */
export async function startEtcdInThread(
  options: WithDurations<ThreadOptions> = {},
): Promise<EtcdInThread> {
  const { kit, settings, isInMemory } = withDefaultDataDir(planOf(options));
  if (kit.clientTime === 'manual') {
    throw new ValueError("clientTime: 'manual' does not work across threads: use startEtcd");
  }
  const thread = new ThreadChannel();
  const given = { ...settings, ...kit, memory: isInMemory };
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

/** Adds what lives in the test's thread: the clients. */
function memberIn(thread: ThreadChannel, reference: Reference<'member'>): EtcdInThread {
  const { expiredLeases, checkResettable, ...remote } = stubOf(thread, 'member', reference);
  const clients = new Clients();
  const opened: EtcdClient[] = [];
  const connect = (urls: readonly string[], options: ConnectOptions): EtcdClient => {
    const route = (url: string): string | undefined => urls[remote.clientUrls.indexOf(url)];
    const merged = mergeOptions(remote.connectOptions, options);
    const client = clients.connect(urls, merged, null, { route });
    opened.push(client);
    return client;
  };
  let closed: Promise<void> | null = null;
  const close = (): Promise<void> => {
    closed ??= Promise.all(opened.map((client) => client.close()))
      .then(() => thread.cleanUp(remote.close()))
      .finally(() => thread.release());
    return closed;
  };
  return {
    ...remote,
    client: connect(remote.clientUrls, {}),
    async advance(duration) {
      await remote.advance(duration);
      clients.expire(await expiredLeases(clients.leaseIds));
    },
    async reset() {
      await checkResettable();
      clients.reset();
      await remote.reset();
    },
    async link({ name, isAdvertised = false, ...options } = {}) {
      const own = { isAdvertised, ...(name === undefined ? {} : { name }) };
      const link = stubOf(thread, 'link', await remote.link(own));
      const client = connect(link.clientUrls, options);
      const close = (): Promise<void> => client.close().then(() => thread.cleanUp(link.close()));
      return { ...link, client, close, [Symbol.asyncDispose]: close };
    },
    fork: () => openMember(thread, remote.fork),
    close,
    [Symbol.asyncDispose]: close,
  };
}

function faultIn(thread: ThreadChannel, fault: Stub<'fault'>): ThreadFault {
  const clear = (): Promise<void> => thread.cleanUp(fault.clear());
  return { ...fault, clear, [Symbol.asyncDispose]: clear };
}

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

/** An object with the reference's properties and one method for each operation of its kind. */
function stubOf<K extends Kind>(thread: ThreadChannel, kind: K, reference: Reference<K>): Stub<K> {
  const methods = Object.entries<Operation>(OPERATIONS[kind]).map(([name, operation]) => {
    const { params = {}, creates } = operation;
    const count = Object.keys(params).length;
    const method = async (...args: readonly unknown[]): Promise<unknown> => {
      // A test runner passes its context to a hook such as `etcd.heal`, and that cannot be sent.
      const result = await thread.call(reference.target, name, args.slice(0, count));
      if (creates !== 'fault' && creates !== 'hold') return result;
      return faultIn(thread, stubOf(thread, creates, result as Reference<typeof creates>));
    };
    return [name, method];
  });
  return { ...reference.properties, ...Object.fromEntries(methods) };
}
