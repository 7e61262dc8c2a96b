/** `history` lists a key's uncompacted changes, and `diff` compares the keys at two revisions. */

import type { KeyValue } from '../../client/kv/pairs.ts';
import { type Change, changesOf } from '../../client/watch/history.ts';
import type { WatchEvent } from '../../client/watch/watch.ts';
import { timeoutSignal } from '../../platform/clock.ts';
import { type Command, CommandError, Exit } from '../commands/command.ts';
import { type Cluster, withCluster } from './cluster.ts';
import { completeKeys } from './folders.ts';
import { goJsonArray, goJsonObject } from './go-json.ts';
import { ADDITIONS } from './groups.ts';
import { NO_RESPONSE } from './hints.ts';
import { decimalOf, revisionOf } from './numbers.ts';
import { type Part, show } from './output.ts';

const badArgs = (problem: string): CommandError => new CommandError(Exit.BAD_ARGS, problem);

export const historyCommand: Command = {
  use: 'history <key>',
  short: 'Shows every change of a key that has not been compacted',
  examples: '  etcdctl history app/port',
  group: ADDITIONS,
  isExtra: true,
  complete: completeKeys,
  takesBytes: () => true,
  run(given) {
    const [key, ...more] = given.args;
    if (key === undefined || more.length > 0) throw badArgs('history takes one key');
    return withCluster(given, async (cluster) => {
      const events = await eventsOf(cluster, key);
      show(cluster.call, {
        simple: () =>
          events.flatMap(({ type, modRevision, bytes }) => [
            `${modRevision} ${type.toUpperCase()}\n`,
            bytes,
            '\n',
          ]),
        json: () => goJsonArray(events.map((event) => pairJson(event, event.type))),
      });
    });
  },
};

async function eventsOf(cluster: Cluster, key: string): Promise<readonly WatchEvent[]> {
  try {
    const signal = timeoutSignal(cluster.timeoutMs);
    return await cluster.client().history(key, { signal });
  } catch (error) {
    if (!(error instanceof DOMException)) throw error;
    cluster.hint(NO_RESPONSE);
    throw new CommandError(Exit.ERROR, 'context deadline exceeded');
  }
}

function pairJson(pair: KeyValue, type?: string): string {
  const { keyBytes, bytes, modRevision, version } = pair;
  const base64 = (part: Uint8Array): string => `"${Buffer.from(part).toString('base64')}"`;
  return goJsonObject({
    type: type === undefined ? undefined : `"${type.toUpperCase()}"`,
    key: base64(keyBytes),
    value: base64(bytes),
    mod_revision: String(modRevision),
    version: String(version),
  });
}

export const diffCommand: Command = {
  use: 'diff <revision> <revision> [prefix]',
  short: 'Shows how keys differ between two revisions',
  examples: '  etcdctl diff 120 0 app/  # 0 is the current revision',
  takesBytes: () => true,
  group: ADDITIONS,
  isExtra: true,
  run(given) {
    const [first, second, prefix = '', ...more] = given.args;
    if (first === undefined || second === undefined || more.length > 0) {
      throw badArgs('diff takes two revisions and an optional prefix');
    }
    const [before = 0, after = 0] = [first, second].map((word) => {
      const revision = decimalOf(word);
      if (typeof revision === 'string') throw badArgs(revision);
      return revisionOf(String(revision));
    });
    return withCluster(given, async (cluster) => {
      const changes: Change[] = [];
      for await (const change of changesOf(cluster.client(), prefix, before, after))
        changes.push(change);
      const json = (pair: KeyValue | null): string => (pair === null ? 'null' : pairJson(pair));
      show(cluster.call, {
        simple: () => changes.flatMap(changeLines),
        json: () =>
          goJsonArray(
            changes.map(([old, now]) => goJsonObject({ before: json(old), after: json(now) })),
          ),
      });
    });
  },
};

function changeLines([old, now]: Change): readonly Part[] {
  const key = (now ?? old)?.keyBytes ?? '';
  const lines = (sign: string, pair: KeyValue | null): Part => {
    if (pair === null) return '';
    const value = Buffer.from(pair.bytes).toString('latin1');
    return Buffer.from(`${sign}${value.replaceAll('\n', `\n${sign}`)}\n`, 'latin1');
  };
  return [key, '\n', lines('-', old), lines('+', now)];
}
