// On a busy machine, loopback data may take many turns of the event loop to arrive.
import { Socket } from 'node:net';
import { expect, it, onTestFinished, vi } from 'vitest';
import { startCluster } from '../../src/index.ts';

const TURNS = 100;

function later(turns: number, fn: () => void): void {
  if (turns === 0) fn();
  else setImmediate(later, turns - 1, fn);
}

function delayWrites(): void {
  onTestFinished(() => void vi.restoreAllMocks());
  const writer = Socket.prototype as unknown as Record<string, (...given: unknown[]) => void>;
  for (const name of ['_write', '_writev']) {
    const write = writer[name];
    vi.spyOn(writer, name).mockImplementation(function (this: Socket, ...given) {
      later(TURNS, () => write?.apply(this, given));
    });
  }
}

it.each(['etcd-node', '3.7'] as const)(
  'advance() waits for delayed peer messages, so they cause no extra election (behaveAs: %s)',
  async (behaveAs) => {
    await using cluster = await startCluster(3, { behaveAs, time: 'manual' });
    const lease = await cluster.client.lease(30, { keepAlive: false });
    await cluster.client.put('k', 'v', { lease });
    delayWrites();
    await cluster.advance('31s');
    vi.restoreAllMocks();
    expect(cluster.callLog().text.match(/became the leader/g)).toHaveLength(1);
    expect(await cluster.dump()).toEqual({});
  },
);
