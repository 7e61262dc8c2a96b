/** `startEtcdInThread`: a member that keeps responding while the test's own thread is blocked. */

import type { EtcdClient } from '../../client/client.ts';
import type { ConnectOptions } from '../../client/connection.ts';
import { ValueError } from '../../config/go-text.ts';
import { Clients, mergeOptions } from '../clients.ts';
import type { CallFault } from '../faults/calls.ts';
import type { DiskFault } from '../faults/disk.ts';
import type { Etcd } from '../member.ts';
import type { EtcdOptions } from '../options.ts';
import { planOf, withDefaultDataDir } from '../options.ts';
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
export interface EtcdInThread extends AsyncDisposable, Pick<Etcd, Shared> {
  fail(fault?: CallFault): Promise<ThreadFault>;
  disturbDisk(fault?: DiskFault): Promise<ThreadFault>;
  pause(): Promise<ThreadFault>;
  link(options?: ConnectOptions): Promise<ThreadLink>;
  heal(): Promise<void>;
  /** The copy runs in the same thread. */
  fork(): Promise<EtcdInThread>;
}

/** A `Fault` in another thread. */
export interface ThreadFault extends AsyncDisposable {
  hits(): Promise<number>;
  clear(): Promise<void>;
}

/** A `ClientLink` in another thread. */
export interface ThreadLink extends AsyncDisposable {
  readonly clientUrls: readonly string[];
  readonly client: EtcdClient;
  cut(): Promise<ThreadFault>;
  delay(duration: string | number): Promise<ThreadFault>;
  blackHole(): Promise<ThreadFault>;
  heal(): Promise<void>;
  close(): Promise<void>;
}

/** How the thread describes a member that it has started. */
export interface RemoteMember extends Pick<Etcd, 'clientUrls' | 'connectOptions' | 'caFile'> {
  readonly target: number;
}

/** Starts a member in a thread, for tests that use `execFileSync`. Rejects as `startEtcd`. */
export async function startEtcdInThread(options: ThreadOptions = {}): Promise<EtcdInThread> {
  const { kit, settings, isInMemory } = withDefaultDataDir(planOf(options));
  if (kit.clientTime === 'manual') {
    throw new ValueError("clientTime: 'manual' does not work across threads: use startEtcd");
  }
  return openRemote(new ThreadChannel(), 0, 'start', { ...settings, ...kit, memory: isInMemory });
}

async function openRemote(
  thread: ThreadChannel,
  ...request: Parameters<ThreadChannel['call']>
): Promise<EtcdInThread> {
  thread.retain();
  try {
    return memberIn(thread, await thread.call(...request));
  } catch (error) {
    await thread.release();
    throw error;
  }
}

function memberIn(thread: ThreadChannel, { target, ...remote }: RemoteMember): EtcdInThread {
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
      .then(() => thread.cleanUp(target, 'close'))
      .finally(() => thread.release());
    return closed;
  };
  return {
    ...remote,
    client: connect(remote.clientUrls, {}),
    async advance(duration) {
      await thread.call(target, 'advance', duration);
      clients.expire(await thread.call(target, 'expiredLeases', clients.leaseIds));
    },
    async reset() {
      await thread.call(target, 'checkResettable');
      clients.reset();
      await thread.call(target, 'reset');
    },
    async link(options = {}) {
      const link = await thread.call<RemoteLink>(target, 'link');
      return linkIn(thread, link, connect(link.clientUrls, options));
    },
    fail: (fault) => faultIn(thread, target, 'fail', fault),
    disturbDisk: (fault) => faultIn(thread, target, 'disturbDisk', fault),
    pause: () => faultIn(thread, target, 'pause'),
    heal: () => thread.call(target, 'heal'),
    fork: () => openRemote(thread, target, 'fork'),
    dump: () => thread.call(target, 'dump'),
    history: (key) => thread.call(target, 'history', key),
    diff: (from, to) => thread.call(target, 'diff', from, to),
    close,
    [Symbol.asyncDispose]: close,
  };
}

export type RemoteLink = Pick<RemoteMember, 'target' | 'clientUrls'>;

function linkIn(thread: ThreadChannel, link: RemoteLink, client: EtcdClient): ThreadLink {
  const { target, clientUrls } = link;
  const close = (): Promise<void> => client.close().then(() => thread.cleanUp(target, 'close'));
  return {
    clientUrls,
    client,
    cut: () => faultIn(thread, target, 'cut'),
    delay: (duration) => faultIn(thread, target, 'delay', duration),
    blackHole: () => faultIn(thread, target, 'blackHole'),
    heal: () => thread.call(target, 'heal'),
    close,
    [Symbol.asyncDispose]: close,
  };
}

async function faultIn(
  thread: ThreadChannel,
  ...request: Parameters<ThreadChannel['call']>
): Promise<ThreadFault> {
  const target = await thread.call<number>(...request);
  const clear = (): Promise<void> => thread.cleanUp(target, 'clear');
  return { hits: () => thread.call(target, 'hits'), clear, [Symbol.asyncDispose]: clear };
}
