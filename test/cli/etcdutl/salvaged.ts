// Runs `etcdutl salvage`, and compares its snapshot and its report with what the member held.
import { readFileSync, rmSync } from 'node:fs';
import { expect } from 'vitest';
import { BboltReader } from '../../../src/bbolt/reader.ts';
import type { Loss } from '../../../src/cli/etcdutl/salvage/losses.ts';
import { decodeKeyValue, type KeyValue } from '../../../src/codec/key-value.ts';
import type { EtcdClient } from '../../../src/index.ts';
import { EVERY_KEY } from '../../storage/member.ts';
import { sourceOf } from '../../support/bytes-source.ts';
import { newPath, utl } from './support.ts';

export interface State {
  readonly keys: ReadonlyMap<string, KeyValue>;
  readonly lease: readonly string[];
  readonly user: readonly string[];
  readonly role: readonly string[];
}

export async function stateOfMember({ rpc }: EtcdClient): Promise<State> {
  const pairs = (await rpc.range(EVERY_KEY)).kvs.map(decodeKeyValue);
  return {
    keys: new Map(pairs.map((pair) => [pair.key, pair])),
    lease: (await rpc.leaseLeases({})).leases.map(({ id }) => id.toString(16)).sort(),
    user: (await rpc.userList({})).users,
    role: (await rpc.roleList({})).roles,
  };
}

async function stateOfSnapshot(path: string): Promise<State> {
  const keys = new Map<string, KeyValue>();
  const state = { keys, lease: [] as string[], user: [] as string[], role: [] as string[] };
  for await (const { name, items } of BboltReader.open(sourceOf(readFileSync(path))).all()) {
    for (const { key, value } of items) {
      if (name === 'authUsers') state.user.push(key);
      if (name === 'authRoles') state.role.push(key);
      if (name === 'lease')
        state.lease.push(Buffer.from(key, 'latin1').readBigInt64BE().toString(16));
      if (name !== 'key') continue;
      const pair = decodeKeyValue(Buffer.from(value));
      if (key.length === 18) keys.delete(pair.key);
      else keys.set(pair.key, pair);
    }
  }
  return { ...state, lease: state.lease.sort() };
}

export async function salvaged(dataDir: string, ...flags: readonly string[]) {
  const path = newPath('salvaged.db');
  const { code, stdout, stderr } = await utl('salvage', dataDir, path, '-w', 'json', ...flags);
  if (code === 1) throw new Error(stderr);
  const losses = (JSON.parse(stdout).losses as Loss[]).map((loss) => ({
    ...loss,
    name: loss.name === null ? null : Buffer.from(loss.name, 'base64').toString('latin1'),
  }));
  expect(code).toBe(losses.length === 0 ? 0 : 3);
  const state = await stateOfSnapshot(path);
  rmSync(path);
  return { losses, state };
}

/** Every difference between `expected` and a salvage that its report does not admit. */
export function unreported(
  expected: State,
  { losses, state }: Awaited<ReturnType<typeof salvaged>>,
): readonly string[] {
  const listed = new Set(losses.map(({ kind, name }) => `${kind} ${name}`));
  // Revisions and versions may differ after a loss.
  const text = (pair?: KeyValue): string => {
    const { value = [], lease, modRevision, createRevision, version } = pair ?? {};
    const numbers = losses.length === 0 ? [modRevision, createRevision, version] : [];
    return [Buffer.from(value).toString('latin1'), lease, ...numbers].join();
  };
  const mayBeMisnamed = (kind: string): boolean =>
    losses.some(
      (loss) => loss.kind === kind && (loss.name === null || /name may/.test(loss.reason)),
    );
  const problems: string[] = [];
  for (const [key, pair] of state.keys) {
    if (listed.has(`key ${key}`)) problems.push(`${key} is listed, but is in the snapshot`);
    else if (!expected.keys.has(key)) problems.push(`${key} was deleted`);
    else if (text(pair) !== text(expected.keys.get(key))) problems.push(`${key} is outdated`);
  }
  for (const key of expected.keys.keys()) {
    if (state.keys.has(key) || listed.has(`key ${key}`) || mayBeMisnamed('key')) continue;
    problems.push(`${key} is missing`);
  }
  for (const kind of ['lease', 'user', 'role'] as const) {
    for (const name of new Set([...expected[kind], ...state[kind]])) {
      if (expected[kind].includes(name) === state[kind].includes(name)) continue;
      const isListed = listed.has(`${kind} ${name}`) || mayBeMisnamed(kind);
      if (!isListed && !losses.some((loss) => loss.kind === 'auth' && kind !== 'lease')) {
        problems.push(`${kind} ${name} differs`);
      }
    }
  }
  return problems;
}
