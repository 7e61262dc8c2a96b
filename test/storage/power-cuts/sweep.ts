// Repeats an operation with a power cut at one call after another, and once just after its end.
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect } from 'vitest';
import { connect, type EtcdClient } from '../../../src/index.ts';
import { memberFlags } from '../../support/member-flags.ts';
import type { Program } from '../../support/program.ts';
import { PROJECT, readAll } from '../member.ts';
import type { Node } from '../nodes.ts';
import { FILE_SYSTEMS, type Span, Volume } from './volume.ts';

export const READY = 'ready to serve client requests';
const STRIDE = Number(process.env['CUT_STRIDE'] ?? 5);
/** Of one operation, apart from those at its commits, unless the stride is 1. */
const CUTS_MAX = 10;
const SEED = Number(process.env['SEED'] ?? 0);

export let volume: Volume;
let offset: number;

export function onEachFileSystem(tests: () => void): void {
  const kinds = FILE_SYSTEMS.filter((kind) => kind === (process.env['CUT_FILE_SYSTEM'] ?? kind));
  describe.each(kinds)('%s', { timeout: 1_200_000 }, (kind) => {
    beforeEach(() => {
      offset = SEED + 2 * FILE_SYSTEMS.indexOf(kind);
      volume = new Volume(kind);
      return volume.format();
    });
    afterEach(() => volume.close());
    tests();
  });
}

export interface Operation extends Span {
  /** The data directory that each attempt begins with. */
  readonly template?: string;
  readonly command: readonly string[];
  /** What the program has logged by the first call of the span. */
  readonly begun?: string;
  /** The calls that commit the operation. The power is always cut at each, and at the next call. */
  readonly commits: readonly string[];
  /** Files that the operation writes. If their syncs are left out, the check must fail. */
  readonly needs: string;
  prepare?(): Promise<void>;
  /** Resolves when the program has reported success. `signal` aborts at the cut. */
  perform(program: Program, signal: AbortSignal): Promise<unknown>;
  /** Runs after the power has returned. `log` is from before the cut. */
  check(outcome: { readonly isFinished: boolean; readonly log: string }): Promise<unknown>;
}

class FailedCheck extends Error {}

export async function sweep(operation: Operation): Promise<void> {
  const { calls } = await attempt(operation, operation, 0);
  const planted = attempt(operation, { ...operation, omit: operation.needs }, 0);
  await expect(planted, `without the syncs of ${operation.needs}`).rejects.toThrow(FailedCheck);
  const { length } = within(operation, calls);
  let cuts = 0;
  const strikes = async (from: string, at: number): Promise<boolean> => {
    const { calls, cut, log } = await attempt(operation, { ...operation, from }, at);
    if (cut === null) return false;
    const begin = calls.findIndex((call) => call.match(operation.from));
    expect(within(operation, calls), `${cut} is before its end`).toEqual(calls.slice(begin));
    if (operation.begun !== undefined) expect(log).toContain(operation.begun);
    cuts++;
    return true;
  };
  for (const commit of operation.commits) {
    for (const at of [1, 2]) expect(await strikes(commit, at), `cut ${at} of ${commit}`).toBe(true);
  }
  const stride =
    STRIDE === 1
      ? 1
      : Math.max(Math.min(STRIDE, Math.ceil(length / 4)), Math.ceil(length / CUTS_MAX));
  const first = 1 + (offset % stride);
  expect(await strikes(operation.from, first), `cut ${first} of ${length}`).toBe(true);
  // The number of calls varies a little between attempts.
  for (let at = first + stride; at <= length && (await strikes(operation.from, at));) at += stride;
  console.log(`${cuts} cuts within ${length} calls`);
}

function within({ from, until = '^$' }: Span, calls: readonly string[]): readonly string[] {
  const begin = calls.findIndex((call) => call.match(from));
  expect(begin, `a call matches ${from}`).not.toBe(-1);
  const end = calls.findIndex((call, i) => i > begin && call.match(until));
  return calls.slice(begin, end === -1 ? undefined : end);
}

/** If the span has no call number `at`, the power is cut when the operation has finished. */
export async function attempt(operation: Operation, span: Span, at: number) {
  await volume.reset(operation.template);
  await operation.prepare?.();
  const program = volume.spawnToCut(operation.command, span, at);
  const stop = new AbortController();
  let isSettled = false;
  const performing = Promise.allSettled([operation.perform(program, stop.signal)]).finally(() => {
    isSettled = true;
  });
  const isOver = () => isSettled || volume.trace.cut !== null;
  await expect.poll(isOver, { interval: 10, timeout: 120_000 }).toBe(true);
  const { calls, cut } = await volume.powerCycle().finally(() => stop.abort());
  const [result] = await performing;
  if (cut === null && result.status === 'rejected') throw result.reason;
  const { log } = program;
  await operation.check({ isFinished: result.status === 'fulfilled', log }).catch((cause) => {
    const where = `a power cut at ${cut ?? 'the end'}, after\n${calls.slice(-30).join('\n')}`;
    throw new FailedCheck(`${cause.message}\nThis followed ${where}`, { cause });
  });
  return { calls, cut, log };
}

export function program(name: string, checkout = PROJECT): string[] {
  return [process.execPath, join(checkout, `dist/${name}.js`)];
}

export function flagsOf(node: Node, dataDir = volume.dataDir): string[] {
  return memberFlags({ ...node, dataDir });
}

/** The command that runs `node` on the volume. */
export function member(node: Node, ...flags: string[]): string[] {
  return [...program('etcd'), ...flagsOf(node), ...flags];
}

export async function succeeds(tool: Program): Promise<void> {
  expect((await tool.end()).code, tool.log).toBe(0);
}

export async function withClient<T>(node: Node, use: (client: EtcdClient) => Promise<T>) {
  const client = connect([node.url], { timeoutMs: 60_000 });
  return use(client).finally(() => client.close());
}

export const hasState = (expected: unknown) => async (client: EtcdClient) =>
  expect(await readAll(client)).toEqual(expected);

/**
 * The member starts, passes `check`, accepts a write, and leaves a directory that verifies. A power
 * cut must not need a repair, which would hide what was lost.
 */
export async function expectRecovery(
  node: Node,
  check: (client: EtcdClient) => Promise<unknown>,
  { mayRepair = false, flags = [] as string[] } = {},
): Promise<string> {
  const server = volume.spawn(member(node, ...flags));
  await server.ready();
  await withClient(node, async (client) => {
    await check(client);
    await client.put('after the cut', 'yes');
  });
  expect((await server.stop()).code ?? 0, server.log).toBe(0);
  expect(server.messages.join('\n')).not.toMatch(mayRepair ? /unverified/ : /damage|rebuil/);
  await volume.run(...program('etcdutl'), 'verify', volume.dataDir);
  return server.log;
}
