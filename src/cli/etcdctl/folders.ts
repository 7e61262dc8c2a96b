/**
 * `etcdctl ls` and key completion, which treat keys as paths. A directory costs at most one range
 * request whatever its size, because the next request starts after its last possible key.
 */

import { bytesFromKey, type Key } from '../../base/types.ts';
import type { EtcdClient } from '../../client/client.ts';
import { keyOf, keyTextOf, rangeOf } from '../../client/kv/pairs.ts';
import { decodeKeyValue } from '../../codec/key-value.ts';
import { type Call, type Command, CommandError, Exit, type Flag } from '../commands/command.ts';
import { text } from '../commands/flags.ts';
import { Cluster, withCluster } from './cluster.ts';
import { goJsonArray, goJsonString } from './go-json.ts';
import { ADDITIONS } from './groups.ts';
import { show } from './output.ts';

const PAGE_KEYS = 200;
const COMPLETIONS_MAX = 500;
const COMPLETION_TIMEOUT_MS = 1000;

/**
 * Lists `prefix` like a directory, at one revision. Yields the keys directly under it, and each
 * subdirectory once, with its trailing separator.
 */
export async function* entriesOf(
  client: EtcdClient,
  prefix: string,
  separator = '/',
): AsyncGenerator<Key, void, undefined> {
  const { key, rangeEnd } = rangeOf({ prefix });
  const prefixLength = keyOf(prefix).length;
  const separatorBytes = keyOf(separator);
  const more = { rangeEnd, limit: PAGE_KEYS, keysOnly: true };
  let from = key;
  let revision = 0;
  for (;;) {
    const page = await client.rpc.range({ ...more, key: from, revision });
    revision ||= page.header?.revision ?? 0;
    let folder: Key | null = null;
    for (const pair of page.kvs) {
      const { key: name } = decodeKeyValue(pair);
      if (folder !== null && name.startsWith(folder)) continue;
      const at = name.indexOf(separatorBytes, prefixLength);
      folder = at < 0 ? null : (name.slice(0, at + separatorBytes.length) as Key);
      from = `${name}\0` as Key;
      yield folder ?? name;
    }
    if (!page.more) return;
    if (folder !== null) from = rangeOf({ prefix: bytesFromKey(folder) }).rangeEnd;
    // No key can follow a directory whose name consists only of 0xff bytes.
    if (from === '\0') return;
  }
}

/** Returns shell completions for a key. If a request fails, returns those found so far. */
export async function completeKeys(call: Call): Promise<readonly string[]> {
  const options = {
    ...call,
    flag: (name: string) => (name === 'debug' ? 'false' : call.flag(name)),
  };
  const cluster = await Cluster.open(options);
  const timeout = AbortSignal.timeout(COMPLETION_TIMEOUT_MS);
  timeout.addEventListener('abort', () => cluster.close());
  const found: string[] = [];
  try {
    for await (const entry of entriesOf(cluster.client(), call.args.at(-1) ?? '')) {
      found.push(keyTextOf(entry));
      if (found.length === COMPLETIONS_MAX) break;
    }
  } catch {
    return found;
  } finally {
    await cluster.close();
  }
  return found;
}

export const separatorFlag: Flag = {
  ...text('separator', '/', 'Separator between levels of a key'),
  takesBytes: true,
};

export const lsCommand: Command = {
  use: 'ls [options] [prefix]',
  short: 'Lists one level of keys, like a directory',
  examples: '  etcdctl ls app/',
  group: ADDITIONS,
  isExtra: true,
  flags: [separatorFlag],
  complete: completeKeys,
  takesBytes: () => true,
  run: (given) =>
    withCluster(given, async (cluster) => {
      const { call } = cluster;
      const names: Key[] = [];
      const [prefix = '', ...more] = call.args;
      if (more.length > 0) throw new CommandError(Exit.BAD_ARGS, 'ls takes at most one prefix');
      if (call.flag('separator') === '') {
        throw new CommandError(Exit.BAD_ARGS, '--separator must not be empty');
      }
      for await (const entry of entriesOf(cluster.client(), prefix, call.flag('separator'))) {
        names.push(entry);
      }
      show(call, {
        simple: () => names.flatMap((name) => [bytesFromKey(name), '\n']),
        json: () => goJsonArray(names.map(keyTextOf).map(goJsonString)),
      });
    }),
};
