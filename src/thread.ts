/** The worker of `startEtcdInThread`: it runs members and executes calls from the test's thread. */

import { parentPort } from 'node:worker_threads';
import { must } from './base/assert.ts';
import type { Fault } from './base/fault.ts';
import { ValueError } from './config/go-text.ts';
import type { ClientLink } from './embed/link.ts';
import type { EmbeddedEtcd } from './embed/member.ts';
import { type Etcd, startEtcd } from './embed/member.ts';
import type { RemoteLink, RemoteMember } from './embed/remote/in-thread.ts';
import type { ThreadRequest, ThreadResponse } from './embed/remote/thread-channel.ts';
import { errorToSend } from './embed/remote/thread-errors.ts';

type Methods = Readonly<Record<string, (...args: never[]) => unknown>>;

const test = must(parentPort, 'this file runs in a worker thread');
/** Null for a member that was closed, so that its data can be freed. */
const targets: (Methods | null)[] = [
  { start: async (options) => exposeMember(await startEtcd(options)) },
];

function expose(methods: Methods): number {
  return targets.push(methods) - 1;
}

function exposeMember(etcd: Etcd): RemoteMember {
  const { group, clientUrls, connectOptions, caFile } = etcd as EmbeddedEtcd;
  const target: number = expose({
    advance: (duration) => etcd.advance(duration),
    expiredLeases: (ids) => group.expiredLeases(ids),
    checkResettable: () => group.checkResettable(),
    reset: () => etcd.reset(),
    link: async () => exposeLink(await etcd.link()),
    fail: (fault) => exposeFault(etcd.fail(fault)),
    disturbDisk: (fault) => exposeFault(etcd.disturbDisk(fault)),
    pause: () => exposeFault(etcd.pause()),
    heal: () => etcd.heal(),
    fork: async () => exposeMember(await etcd.fork()),
    dump: () => etcd.dump(),
    history: (key) => etcd.history(key),
    diff: (from, to) => etcd.diff(from, to),
    close() {
      targets[target] = null;
      return etcd.close();
    },
  });
  return { target, clientUrls, connectOptions, caFile };
}

function exposeLink(link: ClientLink): RemoteLink {
  const target = expose({
    cut: () => exposeFault(link.cut()),
    delay: (duration) => exposeFault(link.delay(duration)),
    blackHole: () => exposeFault(link.blackHole()),
    heal: () => link.heal(),
    close: () => link.close(),
  });
  return { target, clientUrls: link.clientUrls };
}

function exposeFault(fault: Fault): number {
  return expose({ hits: () => fault.hits, clear: () => fault.clear() });
}

async function execute({ id, target, method, args }: ThreadRequest): Promise<void> {
  try {
    const methods = targets[target];
    if (!methods) throw new ValueError('this etcd is closed: start a new one');
    const result = await must(methods[method], method)(...(args as never[]));
    test.postMessage({ id, result } satisfies ThreadResponse);
  } catch (error) {
    test.postMessage({ id, error: errorToSend(error) } satisfies ThreadResponse);
  }
}

test.on('message', (request: ThreadRequest) => void execute(request));
