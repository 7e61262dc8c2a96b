// A member in this process that serves every transport on one port, so that a test can change its
// limits and see what it holds.

import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { request } from 'node:http';
import type { Socket } from 'node:net';
import { expect, onTestFinished, vi } from 'vitest';
import { requestMemory } from '../../../src/base/flow/memory-budget.ts';
import type { ResponseMemory } from '../../../src/base/flow/response-memory.ts';
import { limits } from '../../../src/base/limits.ts';
import type { EtcdOptions } from '../../../src/index.ts';
import { Observation } from '../../../src/member/observation/observation.ts';
import { v2Limits } from '../../../src/v2/limits.ts';
import { startEtcd } from '../../support/kit.ts';
import { freePort } from '../../support/ports.ts';
import { untilWithin } from '../../support/until.ts';
import { readV2, v2 } from '../../support/v2.ts';
import { Client, type Transport } from './transports.ts';

const LARGE_KEYS = 7;
/** Together, the values under `large/` exceed what the kernel buffers for a connection. */
export const LARGE_BYTES = LARGE_KEYS * 1e6;
export const SOON = { interval: 2, timeout: 30_000 };

export const until = untilWithin(SOON.timeout);

/** Runs `work` as if `ms` had passed for the budgets of requests. */
export function later(ms: number, work: () => void): void {
  const spy = vi.spyOn(performance, 'now').mockReturnValue(performance.now() + ms);
  try {
    work();
  } finally {
    spy.mockRestore();
  }
}

/** Runs `work` as if `ms` had passed for the memory for responses, but not for the rest. */
export function laterFor(memory: ResponseMemory, ms: number, work: () => void): void {
  const { options, tickMs } = memory;
  const spy = vi.spyOn(options, 'monotonic').mockReturnValue(options.monotonic() + ms);
  try {
    work();
  } finally {
    spy.mockRestore();
    memory.tickMs = tickMs;
  }
}

export type Member = Awaited<ReturnType<typeof startMember>>;

export async function startMember(options: EtcdOptions = {}, givenPort?: number) {
  const port = givenPort ?? (await freePort());
  const url = `http://127.0.0.1:${port}`;
  const sockets = new Set<Socket>();
  const onSocket = (message: unknown): void => {
    const { socket } = message as { socket: Socket };
    if (socket.localPort === port) sockets.add(socket.once('close', () => sockets.delete(socket)));
  };
  subscribe('net.server.socket', onSocket);
  const warnings: string[] = [];
  const ignore = (): void => undefined;
  const warn = (fields: object, msg?: string) => warnings.push(`${msg} ${JSON.stringify(fields)}`);
  const observed = vi.spyOn(Observation.prototype, 'observe');
  const etcd = await startEtcd({
    listenClientUrls: [url, url.replace('http', 'https')],
    advertiseClientUrls: [url],
    autoTls: true,
    enableV2: true,
    logger: { debug: ignore, info: ignore, warn, error: warn, fatal: warn },
    ...options,
  } as EtcdOptions);
  const memory = observed.mock.lastCall?.[0].responses as ResponseMemory;
  observed.mockRestore();
  const ask = async (line: string, body?: object): Promise<string> => {
    const [method, path] = line.split(' ');
    const sent = request(url + path, { method, agent: false }).end(JSON.stringify(body));
    const { status, text } = await readV2((await once(sent, 'response'))[0]);
    expect(status, text).toBe(200);
    return text;
  };
  const clients: Client[] = [];
  const member = {
    etcd,
    port,
    memory,
    warnings,
    sockets,
    ask,

    /** A client that is not connected yet, and is closed after the test. */
    client(transport: Transport): Client {
      const client = new Client(port, transport);
      clients.push(client);
      onTestFinished(member.closeClients);
      return client;
    },

    closeClients(): void {
      for (const client of clients.splice(0)) client.close();
    },

    async put({ api }: Pick<Transport, 'api'>, key: string, value: string): Promise<void> {
      if (api === 'v2') {
        const { status } = await v2(url, `PUT /keys/${key}?noValueOnSuccess=true`, {
          body: `value=${value}`,
        });
        expect(status).toBeLessThan(300);
      } else await ask('POST /v3/kv/put', { key: btoa(key), value: btoa(value) });
    },

    async putLarge(apis: readonly Transport['api'][] = ['gateway', 'v2']): Promise<void> {
      for (const api of apis) {
        for (let i = 0; i < LARGE_KEYS; i++)
          await member.put({ api }, `large/${i}`, 'v'.repeat(1e6));
      }
    },

    lease: async (): Promise<string> =>
      JSON.parse(await ask('POST /v3/lease/grant', { TTL: 600 })).ID,

    async watchers(): Promise<number> {
      const v3 = /^etcd_debugging_mvcc_watcher_total (\d+)/m.exec(await ask('GET /metrics'))?.[1];
      return Number(v3) + JSON.parse(await ask('GET /v2/stats/store')).watchers;
    },

    async expectNothingHeld(): Promise<void> {
      const held = () => [sockets.size, requestMemory.bytes, memory.bytes];
      await expect.poll(held, SOON).toEqual([0, 0, 0]);
      expect(memory.waiting).toBe(0);
      expect(await member.watchers()).toBe(0);
    },

    async [Symbol.asyncDispose](): Promise<void> {
      unsubscribe('net.server.socket', onSocket);
      await etcd.close();
    },
  };
  return member;
}

/** Changes limits until the end of the test. */
export function withLimits(
  changed: Partial<Record<keyof typeof limits | keyof typeof v2Limits, number>>,
): void {
  const [before, v2Before] = [{ ...limits }, { ...v2Limits }];
  for (const [name, value] of Object.entries(changed)) {
    Object.assign(name in limits ? limits : v2Limits, { [name]: value });
  }
  onTestFinished(() => void Object.assign(v2Limits, v2Before));
  onTestFinished(() => void Object.assign(limits, before));
}
