/** `check perf` and `check datascale`: measure write performance and memory use with test keys. */

import type { EtcdClient } from '../../client/client.ts';
import { ClientError } from '../../client/errors.ts';
import { goQuote } from '../../config/go-text.ts';
import { systemClock } from '../../platform/clock.ts';
import { type Call, type Command, CommandError, Exit } from '../commands/command.ts';
import { isSet, text } from '../commands/flags.ts';
import { interruptible } from '../commands/interruptible.ts';
import { progressOf } from '../commands/progress.ts';
import { type Cluster, withCluster } from './cluster.ts';
import { UTILITY } from './groups.ts';

interface Load {
  /** Writes per second for `perf`; total writes for `datascale`. */
  readonly writes: number;
  readonly clients: number;
}

type Size = 's' | 'm' | 'l' | 'xl';

const PERF: Readonly<Record<Size, Load>> = {
  s: { writes: 150, clients: 50 },
  m: { writes: 1000, clients: 200 },
  l: { writes: 8000, clients: 500 },
  xl: { writes: 15_000, clients: 1000 },
};
const DATASCALE: Readonly<Record<Size, Load>> = {
  s: { writes: 10_000, clients: 50 },
  m: { writes: 100_000, clients: 200 },
  l: { writes: 1_000_000, clients: 500 },
  xl: { writes: 3_000_000, clients: 1000 },
};
const SIZES: Readonly<Record<string, Size>> = {
  s: 's',
  small: 's',
  m: 'm',
  medium: 'm',
  l: 'l',
  large: 'l',
  xl: 'xl',
  xLarge: 'xl',
};

const PERF_SECONDS = 60;
const CLEANUP_MS = 30_000;
/**
 * To pass, `check perf` must reach this share of the target throughput, and stay within these
 * limits on the highest latency and on the standard deviation of the latencies.
 */
const PASS = { share: 0.9, slowestSeconds: 0.5, deviationSeconds: 0.1 };

function loadOf(call: Call, loads: Readonly<Record<Size, Load>>): Load {
  const size = SIZES[call.flag('load')];
  if (size !== undefined) return loads[size];
  throw new CommandError(Exit.BAD_FEATURE, `unknown load option ${call.flag('load')}`);
}

const cleanupFlags = [
  isSet('auto-compact', 'Compact storage with last revision after test is finished.'),
  isSet('auto-defrag', 'Defragment storage after test is finished.'),
];

const perfCommand: Command = {
  use: 'perf [options]',
  short: 'Check the performance of the etcd cluster',
  flags: [
    {
      ...text(
        'load',
        's',
        "The performance check's workload model. Accepted workloads: s(small), m(medium), " +
          'l(large), xl(xLarge). Different workload models use different configurations in ' +
          'terms of number of clients and expected throughput.',
      ),
      values: ['small', 'medium', 'large', 'xLarge'],
    },
    text('prefix', '/etcdctl-check-perf/', "The prefix for writing the performance check's keys."),
    ...cleanupFlags,
  ],
  run(given) {
    const { writes, clients } = loadOf(given, PERF);
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      const { out } = call;
      const first = cluster.client();
      await requireEmptyPrefix(first, call.flag('prefix'), "'etcdctl del --prefix ", "'");
      const seconds = (count: number): string => `${count} s`;
      const now = systemClock.monotonic;
      const bar = progressOf('Writing', PERF_SECONDS, process.stderr, now, seconds);
      const stopBar = systemClock.every(1000, () => bar.advance(1));
      const measured = await interruptible(async (signal) => {
        try {
          return await write(cluster, call.flag('prefix'), KEY_BYTES.perf, {
            clients,
            perSecond: writes,
            until: now() + PERF_SECONDS * 1000,
            count: Number.POSITIVE_INFINITY,
            signal,
            written: () => undefined,
          });
        } finally {
          stopBar();
          bar.end();
          await cleanUp(cluster, first);
        }
      });
      if (call.isSet('auto-defrag')) await defragment(cluster, first);
      const isGood = reportPerf(measured, writes, out);
      out(isGood ? 'PASS\n' : 'FAIL\n');
      if (!isGood) throw new CommandError(Exit.ERROR, '');
    });
  },
};

/** Fails if `prefix` already has keys, because the cleanup would delete them. */
async function requireEmptyPrefix(
  client: EtcdClient,
  prefix: string,
  before: string,
  after: string,
) {
  if ((await client.count({ prefix })) === 0) return;
  const advice = `Delete with ${before}${prefix}${after} first`;
  throw new CommandError(Exit.INVALID_INPUT, `prefix ${goQuote(prefix)} has keys. ${advice}`);
}

interface WriteOptions {
  readonly clients: number;
  readonly perSecond: number;
  readonly until: number;
  readonly count: number;
  readonly signal: AbortSignal;
  readonly written: () => void;
}

interface Measured {
  readonly seconds: number;
  /** The latency of each successful write, in seconds. */
  readonly latencies: readonly number[];
  readonly errors: ReadonlyMap<string, number>;
}

const KEY_BYTES = { perf: 256, datascale: 512 };
const VALUE_BYTES = { perf: 1024, datascale: 512 };
const RANDOM_BYTES = 8;

/**
 * Puts random keys from concurrent clients, at a rate of at most `perSecond`. Stops after `count`
 * writes, or at the time `until`.
 */
async function write(
  cluster: Cluster,
  prefix: string,
  keyBytes: number,
  { clients, perSecond, until, count, signal, written }: WriteOptions,
): Promise<Measured> {
  const value = Buffer.alloc(
    keyBytes === KEY_BYTES.perf ? VALUE_BYTES.perf : VALUE_BYTES.datascale,
  );
  // Imported lazily so that other commands start faster.
  const { randomBytes } = await import('node:crypto');
  const latencies: number[] = [];
  const errors = new Map<string, number>();
  const since = systemClock.monotonic();
  let begun = 0;
  let due = since;
  const worker = async (): Promise<void> => {
    const connection = cluster.connection();
    const client = cluster.clientOf(connection);
    while (begun < count && !signal.aborted) {
      begun++;
      const now = systemClock.monotonic();
      // After falling behind the target rate, do not burst to catch up.
      due = Math.max(due + 1000 / perSecond, now);
      if (due >= until) return;
      if (due > now + 1) await connection.pause(due - now);
      const key = Buffer.concat([Buffer.from(prefix), randomBytes(RANDOM_BYTES)], keyBytes);
      const startedAt = systemClock.monotonic();
      try {
        await client.put(key, value);
        latencies.push((systemClock.monotonic() - startedAt) / 1000);
      } catch (error) {
        if (!(error instanceof ClientError)) throw error;
        errors.set(error.text, (errors.get(error.text) ?? 0) + 1);
      }
      written();
    }
  };
  await Promise.all(Array.from({ length: clients }, worker));
  return { seconds: (systemClock.monotonic() - since) / 1000, latencies, errors };
}

function reportPerf({ seconds, latencies, errors }: Measured, wanted: number, out: Call['out']) {
  const perSecond = latencies.length / seconds;
  const slowest = latencies.reduce((most, one) => Math.max(most, one), 0);
  const mean = latencies.reduce((sum, one) => sum + one, 0) / latencies.length;
  const squares = latencies.reduce((sum, one) => sum + (one - mean) ** 2, 0);
  const deviation = Math.sqrt(squares / latencies.length);
  const isFast = perSecond / wanted > PASS.share;
  const isPrompt = slowest <= PASS.slowestSeconds;
  const isEven = deviation <= PASS.deviationSeconds;
  const writes = `${Math.floor(perSecond) + 1} writes/s`;
  printErrors(errors, out);
  out(isFast ? `PASS: Throughput is ${writes}\n` : `FAIL: Throughput too low: ${writes}\n`);
  const took = isPrompt ? 'PASS: Slowest request took' : 'Slowest request took too long:';
  out(`${took} ${slowest.toFixed(6)}s\n`);
  out(`${isEven ? 'PASS: Stddev is' : 'Stddev too high:'} ${deviation.toFixed(6)}s\n`);
  return errors.size === 0 && isFast && isPrompt && isEven;
}

function printErrors(errors: Measured['errors'], out: Call['out']): void {
  if (errors.size > 0) out('FAIL: too many errors\n');
  for (const [error, count] of errors) out(`FAIL: ERROR(${error}) -> ${count}\n`);
}

async function cleanUp({ call }: Cluster, client: EtcdClient): Promise<void> {
  const { out, flag } = call;
  try {
    const prefix = { prefix: flag('prefix') };
    const { revision } = await client.delete(prefix, { timeoutMs: CLEANUP_MS });
    if (call.isSet('auto-compact')) await compact(client, revision, out);
  } catch (error) {
    if (!(error instanceof ClientError)) throw error;
    out(`FAIL: Cleanup failed during key deletion: ERROR(${error.text})\n`);
  }
}

async function compact(client: EtcdClient, revision: number, out: Call['out']): Promise<void> {
  out(`Compacting with revision ${revision}\n`);
  await client.compact(revision, { timeoutMs: CLEANUP_MS });
  out(`Compacted with revision ${revision}\n`);
}

async function defragment({ call, endpoints }: Cluster, client: EtcdClient): Promise<void> {
  for (const endpoint of endpoints) {
    call.out(`Defragmenting ${goQuote(endpoint)}\n`);
    await client.maintenance.defragment(endpoint, { timeoutMs: CLEANUP_MS });
    call.out(`Defragmented ${goQuote(endpoint)}\n`);
  }
}

const datascaleCommand: Command = {
  use: 'datascale [options]',
  short:
    'Check the memory usage of holding data for different workloads on a given server endpoint.',
  long:
    'If no endpoint is provided, localhost will be used. If multiple endpoints are provided, ' +
    'first endpoint will be used.',
  flags: [
    text(
      'load',
      's',
      "The datascale check's workload model. Accepted workloads: s(small), m(medium), " +
        'l(large), xl(xLarge)',
    ),
    text(
      'prefix',
      '/etcdctl-check-datascale/',
      "The prefix for writing the datascale check's keys.",
    ),
    ...cleanupFlags,
  ],
  run(given) {
    const { writes, clients } = loadOf(given, DATASCALE);
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      const { out } = call;
      const first = cluster.client();
      await requireEmptyPrefix(first, call.flag('prefix'), 'etcdctl del --prefix ', '');
      const before = await memoryOf(cluster, 'before');
      out(
        `Start data scale check for work load [${writes} key-value pairs, 1024 bytes per ` +
          `key-value, ${clients} concurrent clients].\n`,
      );
      const pairs = (count: number): string => `${count} pairs`;
      const bar = progressOf('Writing', writes, process.stderr, systemClock.monotonic, pairs);
      let after = 0;
      const { errors } = await interruptible(async (signal) => {
        try {
          const measured = await write(cluster, call.flag('prefix'), KEY_BYTES.datascale, {
            clients,
            perSecond: Number.POSITIVE_INFINITY,
            until: Number.POSITIVE_INFINITY,
            count: writes,
            signal,
            written: () => bar.advance(1),
          });
          after = await memoryOf(cluster, 'after');
          return measured;
        } finally {
          bar.end();
          await cleanUp(cluster, first);
        }
      });
      if (call.isSet('auto-defrag')) await defragment(cluster, first);
      printErrors(errors, out);
      if (errors.size > 0) throw new CommandError(Exit.ERROR, '');
      const megabytes = ((after - before) / 1024 ** 2).toFixed(2);
      out(`PASS: Approximate system memory used : ${megabytes} MB.\n`);
    });
  },
};

const MEMORY = /^process_resident_memory_bytes (\S+)$/m;

/** Reads the first endpoint's resident memory, in bytes, from its /metrics. */
async function memoryOf({ call, endpoints, tls }: Cluster, when: string): Promise<number> {
  const [endpoint = ''] = endpoints;
  const url = /^https?:\/\//.test(endpoint) ? endpoint : `http://${endpoint}`;
  const { get } = url.startsWith('https:') ? await import('node:https') : await import('node:http');
  const { text: textOf } = await import('node:stream/consumers');
  const { routeTo } = await import('../../platform/http-tunnel.ts');
  const { verifyingAgent } = await import('../../tls/dial.ts');
  const agent = url.startsWith('https:') && verifyingAgent();
  const read = async (): Promise<string> => {
    const route = await routeTo(process.env, `${url}/metrics`);
    return new Promise((resolve, reject) => {
      const options = { ...tls, ...route, agent, timeout: CLEANUP_MS };
      const request = get(`${url}/metrics`, options, (response) => {
        textOf(response).then(resolve, reject);
      });
      request.on('error', reject).on('timeout', () => request.destroy(new Error('i/o timeout')));
    });
  };
  const found = await read().catch((error: Error) => {
    call.out(`fetch error: ${error.message}\n`);
    return '';
  });
  const bytes = Number(MEMORY.exec(found)?.[1] ?? 0);
  if (bytes > 0) return bytes;
  if (found !== '') call.out('could not find: process_resident_memory_bytes\n');
  call.out(`FAIL: Could not read process_resident_memory_bytes ${when} the put operations.\n`);
  throw new CommandError(Exit.ERROR, '');
}

export const checkCommand: Command = {
  use: 'check <subcommand>',
  short:
    'commands for checking properties of the etcd cluster. ' +
    'Use `etcdctl check --help` to see subcommands',
  long: 'commands for checking properties of the etcd cluster',
  group: UTILITY,
  commands: [perfCommand, datascaleCommand],
};
