// What a case of uses.ts runs on: a member process with its real limits, clients and a bystander.
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import { KV } from '../../../src/codec/gen/methods.ts';
import { Authority } from '../../support/certificates.ts';
import { freePort } from '../../support/ports.ts';
import { SlowDisk } from '../../support/slow-disk.ts';
import { untilWithin } from '../../support/until.ts';
import { Bystander } from './bystander.ts';
import { CAN_LIMIT, limitedMember, SERVER } from './limited-member.ts';
import { type Call, Client, TRANSPORTS, type Transport } from './transports.ts';

export const MEMORY_MIB = 512;
export const WAIT = { interval: 10, timeout: 120_000 };
/** The share of a limit that a use must reach. */
const NEAR = 0.75;

export interface Use {
  /** Rows of the table in docs/reference/limits.md. */
  readonly limits: readonly string[];
  readonly what: string;
  /** Default: gRPC. */
  readonly transport?: Transport;
  /** The memory that docs/operating/containers.md asks for beyond `MEMORY_MIB`. */
  readonly moreKib?: number;
  readonly flags?: readonly string[];
  readonly descriptors?: number;
  readonly hasSlowDisk?: boolean;
  /** Must call `site.atPeak`. */
  run(site: Site): Promise<void>;
}

export type Site = Awaited<ReturnType<typeof startSite>>;

export function transportNamed(name: string): Transport {
  const transport = TRANSPORTS.find((each) => each.name === name);
  return must(transport, name);
}

export const until = untilWithin(WAIT.timeout);

/** Works in batches, between which the bystander in this process gets its turn. */
export async function times<T>(count: number, make: (i: number) => T): Promise<Awaited<T>[]> {
  const made: Awaited<T>[] = [];
  while (made.length < count) {
    const length = Math.min(100, count - made.length);
    made.push(...(await Promise.all(Array.from({ length }, (_, i) => make(made.length + i)))));
    await nextTurn();
  }
  return made;
}

function expectNone(failed: readonly Call[]): void {
  expect(failed.length, `${failed[0]?.outcome} ${failed[0]?.text.slice(0, 200)}`).toBe(0);
}

export async function succeed(calls: readonly Call[]): Promise<void> {
  await until(() => calls.every(({ outcome }) => outcome !== null));
  expectNone(calls.filter(({ outcome }) => outcome !== '200' && outcome !== '201'));
}

/** Waits until `holds` is true of every call, and fails if one ends before that. */
export async function reach(calls: readonly Call[], holds: (call: Call) => boolean): Promise<void> {
  await until(() => calls.every((call) => call.outcome !== null || holds(call)));
  expectNone(calls.filter((call) => !holds(call)));
}

async function startSite(use: Use) {
  const { transport = transportNamed('gRPC'), moreKib = 0, descriptors } = use;
  const directory = mkdtempSync(join(tmpdir(), 'use-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const disk = use.hasSlowDisk ? await SlowDisk.create(directory) : undefined;
  const member = await limitedMember(MEMORY_MIB + Math.ceil(moreKib / 1024), [
    ...(descriptors === undefined ? [] : ['prlimit', `--nofile=${descriptors}`]),
    ...(disk?.within(SERVER) ?? SERVER),
  ]);
  const [port, socket] = [await freePort(), join(directory, 'socket')];
  const s = transport.isSecure ? 's' : '';
  const tls = transport.isSecure ? new Authority('CA', { folder: directory }).issue() : null;
  await member.start([
    `--listen-client-urls=${member.url},http${s}://127.0.0.1:${port},unix${s}://${socket}`,
    ...(tls === null ? [] : [`--cert-file=${tls.certFile}`, `--key-file=${tls.keyFile}`]),
    ...(transport.api === 'v2' ? ['--enable-v2'] : []),
    ...(use.flags ?? []),
  ]);
  const bystander = new Bystander(member.url);
  const clients: Client[] = [];
  onTestFinished(() => {
    for (const client of [bystander, ...clients]) client.close();
  });
  await bystander.start();
  const writer = await new Client(member.port, transportNamed('gRPC')).connect();
  clients.push(writer);
  const site = {
    member,
    disk,
    bystander,
    port,
    /** A Unix socket. Over TCP, the kernel takes megabytes of each response off the member. */
    socket,
    hasPeaked: false,

    /** It is not connected yet. */
    client(address: number | string = port): Client {
      const client = new Client(address, transport);
      clients.push(client);
      return client;
    },

    clients: (count: number, address?: number | string): Promise<Client[]> =>
      times(count, () => site.client(address).connect()),

    async put(key: string, value: string): Promise<void> {
      const call =
        transport.api === 'v2'
          ? (await site.client().connect()).http(`PUT /v2/keys/${key}`, `value=${value}`)
          : writer.rpc(KV.Put, { key: btoa(key), value: btoa(value) });
      await succeed([call]);
    },

    /** The sum of the series that begin with a match of `pattern`. */
    async metric(pattern: string): Promise<number> {
      const text = await (await fetch(`${member.url}/metrics`)).text();
      const series = [...text.matchAll(new RegExp(`^${pattern}.* (\\S+)$`, 'gm'))];
      return series.reduce((sum, [, value]) => sum + Number(value), 0);
    },

    openDescriptors: (): number => readdirSync(`/proc/${member.pid}/fd`).length,

    /** Checks that the load is near its limit, and has the bystander make a round and a backup. */
    async atPeak(reached: number, limit: number): Promise<void> {
      expect(reached).toBeGreaterThanOrEqual(NEAR * limit);
      await Promise.all([bystander.round(), bystander.backUp()]);
      site.hasPeaked = true;
    },
  };
  return site;
}

export function testUses(uses: readonly Use[]): void {
  for (const use of uses) {
    const over = use.transport === undefined ? '' : ` (${use.transport.name})`;
    it.runIf(CAN_LIMIT)(`${use.limits[0]}: ${use.what}${over}`, async () => {
      const site = await startSite(use);
      await Promise.race([use.run(site), site.member.process.ended]);
      expect(site.member.running, `the member runs:\n${site.member.tail()}`).toBe(true);
      expect(site.hasPeaked).toBe(true);
      await site.bystander.finish();
    });
  }
}
