/**
 * The `get`, `put`, `del` and `compaction` commands. Requests are built by separate functions
 * because `txn` reuses them for its input lines.
 */

import type { LeaseId } from '../../base/types.ts';
import { keyOf, rangeOf } from '../../client/kv/pairs.ts';
import {
  type DeleteRangeRequest,
  type DeleteRangeResponse,
  type PutRequest,
  type PutResponse,
  type RangeRequest,
  type RangeResponse,
  SortOrder,
  SortTarget,
} from '../../codec/gen/etcdserverpb.ts';
import { systemClock, timeoutSignal } from '../../platform/clock.ts';
import { type Call, type Command, CommandError, Exit, type Output } from '../commands/command.ts';
import { int, isSet, text } from '../commands/flags.ts';
import { type Cluster, withCluster } from './cluster.ts';
import { completeKeys } from './folders.ts';
import { KEYS } from './groups.ts';
import { inputBytes } from './lines.ts';
import { decimalOf, revisionOf, signedHexOf } from './numbers.ts';
import { headerFields, isHex, message, type Part, pairFields, pairLines, show } from './output.ts';
import { bytesOfWord } from './words.ts';

type ParsedArgs = Omit<Call, keyof Output>;

const badArgs = (problem: string): CommandError => new CommandError(Exit.BAD_ARGS, problem);
const badFeature = (problem: string): CommandError => new CommandError(Exit.BAD_FEATURE, problem);

const TWO_RANGES = '`--prefix` and `--from-key` cannot be set at the same time, choose one';
const TOO_MANY =
  'too many arguments, only accept one argument when `--prefix` or `--from-key` is set';

/** Builds the key range from the arguments and `--prefix` or `--from-key`. */
function rangeFrom(call: ParsedArgs): Pick<RangeRequest, 'key' | 'rangeEnd'> {
  const [key = '', end = ''] = call.args;
  if (call.isSet('prefix')) return rangeOf({ prefix: key });
  if (call.isSet('from-key')) return rangeOf({ from: key });
  return { key: keyOf(key), rangeEnd: keyOf(end) };
}

const getFlags = [
  { ...text('consistency', 'l', 'Linearizable(l) or Serializable(s)'), values: ['l', 's'] },
  {
    ...text('order', '', 'Order of results; ASCEND or DESCEND (ASCEND by default)'),
    values: ['ASCEND', 'DESCEND'],
  },
  {
    ...text('sort-by', '', 'Sort target; CREATE, KEY, MODIFY, VALUE, or VERSION'),
    values: ['CREATE', 'KEY', 'MODIFY', 'VALUE', 'VERSION'],
  },
  int('limit', 'Maximum number of results'),
  isSet('prefix', 'Get keys with matching prefix'),
  isSet('from-key', 'Get keys that are greater than or equal to the given key using byte compare'),
  int('rev', 'Specify the kv revision'),
  isSet('keys-only', 'Get only the keys'),
  isSet('count-only', 'Get only the count'),
  isSet('print-value-only', 'Only write values when using the "simple" output format'),
  int('min-create-rev', 'Minimum create revision'),
  int('max-create-rev', 'Maximum create revision'),
  int('min-mod-rev', 'Minimum modification revision'),
  int('max-mod-rev', 'Maximum modification revision'),
  isSet('stream', 'Use the RangeStream RPC'),
];

const ORDERS: Readonly<Record<string, number>> = { '': SortOrder.NONE, ...SortOrder };
const TARGETS: Readonly<Record<string, number>> = {
  '': SortTarget.KEY,
  CREATE: SortTarget.CREATE,
  KEY: SortTarget.KEY,
  MODIFY: SortTarget.MOD,
  VALUE: SortTarget.VALUE,
  VERSION: SortTarget.VERSION,
};

/** Parses --consistency. As in etcd, `get` and `member list` report the same error. */
export function isSerializable(consistency: string): boolean {
  if (consistency === 's') return true;
  if (consistency === 'l') return false;
  throw badFeature(`unknown consistency flag ${JSON.stringify(consistency)}`);
}

export function getRequest(call: ParsedArgs): RangeRequest {
  const { args, flag, isSet: has } = call;
  if (args.length === 0) {
    throw badArgs('get command needs one argument as key and an optional argument as range_end');
  }
  if (has('prefix') && has('from-key')) throw badArgs(TWO_RANGES);
  if (has('keys-only') && has('count-only')) {
    throw badArgs('`--keys-only` and `--count-only` cannot be set at the same time, choose one');
  }
  const serializable = isSerializable(flag('consistency'));
  if (args.length > 1 && (has('prefix') || has('from-key'))) throw badArgs(TOO_MANY);
  const order = flag('order').toUpperCase();
  const sortOrder = order === 'NONE' ? undefined : ORDERS[order];
  if (sortOrder === undefined) throw badFeature(`bad sort order ${flag('order')}`);
  const sortTarget = TARGETS[flag('sort-by').toUpperCase()];
  if (sortTarget === undefined) throw badFeature(`bad sort target ${flag('sort-by')}`);
  const revision = (name: string): number => Math.max(0, revisionOf(flag(name)));
  const between = (min: string, max: string, names: string): void => {
    if (revision(max) === 0 || revision(min) <= revision(max)) return;
    const [low = '', high = ''] = names.split(' ');
    throw badFeature(`${low}(=${revision(min)}) > ${high}(=${revision(max)})`);
  };
  between('min-create-rev', 'max-create-rev', 'getMinCreateRev getMaxCreateRev');
  between('min-mod-rev', 'max-mod-rev', 'getMinModRev getMaxModRev');
  return {
    ...rangeFrom(call),
    limit: revisionOf(flag('limit')),
    revision: revision('rev'),
    // etcd's client omits ascending order by key, because that is the default.
    sortOrder: sortTarget === SortTarget.KEY && sortOrder === SortOrder.ASCEND ? 0 : sortOrder,
    sortTarget,
    serializable,
    keysOnly: has('keys-only'),
    countOnly: has('count-only'),
    minCreateRevision: revision('min-create-rev'),
    maxCreateRevision: revision('max-create-rev'),
    minModRevision: revision('min-mod-rev'),
    maxModRevision: revision('max-mod-rev'),
  };
}

export const getCommand: Command = {
  use: 'get [options] <key> [range_end]',
  short: 'Gets the key or a range of keys',
  group: KEYS,
  flags: getFlags,
  complete: completeKeys,
  takesBytes: () => true,
  run(given) {
    const request = getRequest(given);
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      const { rpc } = cluster.client();
      const response = call.isSet('stream')
        ? await streamed(cluster, request)
        : await rpc.range(request);
      const format = call.flag('write-out');
      if (call.isSet('count-only') && format !== 'fields') {
        throw badArgs('--count-only is only for `--write-out=fields`');
      }
      const valueOnly = call.isSet('print-value-only');
      if (valueOnly && format !== 'simple') {
        throw badArgs('print-value-only is only for `--write-out=simple`');
      }
      showPairs(call, response, valueOnly);
    });
  },
};

/** Calls RangeStream and merges its chunks into one response. */
async function streamed(cluster: Cluster, request: RangeRequest): Promise<RangeResponse> {
  const { rpc } = cluster.client();
  const signal = timeoutSignal(cluster.timeoutMs);
  let whole: RangeResponse = { header: null, kvs: [], more: false, count: 0 };
  const kvs: Uint8Array[] = [];
  for await (const { rangeResponse: part } of rpc.rangeStream([request], { signal })) {
    if (part === null) continue;
    const { header, more, count } = part;
    for (const pair of part.kvs) kvs.push(pair);
    whole = {
      header: header ?? whole.header,
      kvs,
      more: more || whole.more,
      count: count || whole.count,
    };
  }
  return whole;
}

export function showPairs(call: Call, response: RangeResponse, valueOnly = false): void {
  show(call, {
    ...message('Range', response),
    simple: () => rangeLines(response, isHex(call), valueOnly),
    fields: () => rangeFields(response, isHex(call)),
  });
}

export function rangeLines(response: RangeResponse, hex: boolean, valueOnly = false): Part[] {
  return response.kvs.flatMap((pair) => pairLines(pair, hex, valueOnly));
}

export function rangeFields({ header, kvs, more, count }: RangeResponse, hex: boolean): Part[] {
  const pairs = kvs.map((pair) => pairFields('', pair, hex));
  return [headerFields(header, hex), ...pairs, `"More" : ${more}\n"Count" : ${count}\n`];
}

const PUT_ARGS = 'put command needs 1 argument and input from stdin or 2 arguments';

export function putRequest(call: ParsedArgs): PutRequest {
  const { args, flag, isSet: has } = call;
  const [key, value] = args.map(bytesOfWord);
  if (key === undefined) throw badArgs(PUT_ARGS);
  if (has('ignore-value') && value !== undefined) {
    throw badArgs("put command needs only 1 argument when 'ignore-value' is set");
  }
  const given = has('ignore-value') ? Buffer.alloc(0) : (value ?? inputBytes());
  if (!has('ignore-value') && value === undefined && given.length === 0) throw badArgs(PUT_ARGS);
  const lease = signedHexOf(flag('lease'));
  if (typeof lease === 'string') throw badArgs(`bad lease ID (${lease}), expecting ID in Hex`);
  return {
    key: keyOf(key),
    value: given,
    lease: lease as LeaseId,
    prevKv: has('prev-kv'),
    ignoreValue: has('ignore-value'),
    ignoreLease: has('ignore-lease'),
  };
}

export const putCommand: Command = {
  use: 'put [options] <key> <value> (<value> can also be given from stdin)',
  short: 'Puts the given key into the store',
  complete: completeKeys,
  takesBytes: () => true,
  long: `
Puts the given key into the store.

When <value> begins with '-', <value> is interpreted as a flag.
Insert '--' for workaround:

$ put <key> -- <value>
$ put -- <key> <value>

If <value> isn't given as a command line argument and '--ignore-value' is not specified,
this command tries to read the value from standard input.

If <lease> isn't given as a command line argument and '--ignore-lease' is not specified,
this command tries to read the value from standard input.

For example,
$ cat file | put <key>
will store the content of the file to <key>.
`,
  group: KEYS,
  flags: [
    text('lease', '0', 'lease ID (in hexadecimal) to attach to the key'),
    isSet('prev-kv', 'return the previous key-value pair before modification'),
    isSet('ignore-value', 'updates the key using its current value'),
    isSet('ignore-lease', 'updates the key using its current lease'),
  ],
  run(given) {
    const request = putRequest(given);
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      const response = await cluster.client().rpc.put(request);
      show(call, {
        ...message('Put', response),
        simple: () => putLines(response, isHex(call)),
        fields: () => putFields(response, isHex(call)),
      });
    });
  },
};

export function putLines({ prevKv }: PutResponse, hex: boolean): readonly Part[] {
  return ['OK\n', ...(prevKv === null ? [] : pairLines(prevKv, hex))];
}

export function putFields({ header, prevKv }: PutResponse, hex: boolean): readonly Part[] {
  return [headerFields(header, hex), ...(prevKv === null ? [] : [pairFields('Prev', prevKv, hex)])];
}

export function deleteRequest(call: ParsedArgs): DeleteRangeRequest {
  const { args, isSet: has } = call;
  if (args.length === 0 || args.length > 2) {
    throw badArgs('del command needs one argument as key and an optional argument as range_end');
  }
  if (has('prefix') && has('from-key')) throw badArgs(TWO_RANGES);
  if (args.length > 1 && (has('prefix') || has('from-key'))) throw badArgs(TOO_MANY);
  return { ...rangeFrom(call), prevKv: has('prev-kv') };
}

const RANGE_DELETE_DELAY_MS = 2000;

export const deleteCommand: Command = {
  use: 'del [options] <key> [range_end]',
  short: 'Removes the specified key or range of keys [key, range_end)',
  complete: completeKeys,
  takesBytes: () => true,
  group: KEYS,
  flags: [
    isSet('prefix', 'delete keys with matching prefix'),
    isSet('prev-kv', 'return deleted key-value pairs'),
    isSet(
      'from-key',
      'delete keys that are greater than or equal to the given key using byte compare',
    ),
    isSet('range', 'delete range of keys'),
  ],
  async run(given) {
    const request = deleteRequest(given);
    await warnBeforeRangeDelete(given);
    await withCluster(given, async (cluster) => {
      const { call } = cluster;
      const response = await cluster.client().rpc.deleteRange(request);
      show(call, {
        ...message('DeleteRange', response),
        simple: () => deleteLines(response, isHex(call)),
        fields: () => deleteFields(response, isHex(call)),
      });
    });
  },
};

/**
 * Warns and pauses before `del a b` without --range. That command deletes the whole range, but the
 * user may have meant only the two keys.
 */
export async function warnBeforeRangeDelete({
  args,
  isSet: has,
  err,
}: ParsedArgs & Output): Promise<void> {
  const [from, to] = args.map((word) => JSON.stringify(word));
  if (to === undefined || has('range')) return;
  err(
    `Warning: Keys between ${from} and ${to} will be deleted. Please interrupt the command ` +
      'within next 2 seconds to cancel. You can provide `--range` flag to avoid the delay.\n',
  );
  await new Promise<void>((resolve) => {
    const stop = systemClock.every(RANGE_DELETE_DELAY_MS, () => {
      stop();
      resolve();
    });
  });
}

export function deleteLines({ deleted, prevKvs }: DeleteRangeResponse, hex: boolean): Part[] {
  return [`${deleted}\n`, ...prevKvs.flatMap((pair) => pairLines(pair, hex))];
}

export function deleteFields(response: DeleteRangeResponse, hex: boolean): readonly Part[] {
  const { header, deleted, prevKvs } = response;
  const pairs = prevKvs.map((pair) => pairFields('Prev', pair, hex));
  return [headerFields(header, hex), `"Deleted" : ${deleted}\n`, ...pairs];
}

export const compactionCommand: Command = {
  use: 'compaction [options] <revision>',
  short: 'Compacts the event history in etcd',
  group: KEYS,
  flags: [
    isSet('physical', "'true' to wait for compaction to physically remove all old revisions"),
  ],
  run(given) {
    const [word] = given.args;
    if (given.args.length !== 1 || word === undefined) {
      throw badArgs('compaction command needs 1 argument');
    }
    const revision = decimalOf(word);
    if (typeof revision === 'string') throw new CommandError(Exit.ERROR, revision);
    return withCluster(given, async (cluster) => {
      const physical = cluster.call.isSet('physical');
      await cluster.client().rpc.compact({ revision: revisionOf(String(revision)), physical });
      given.out(`compacted revision ${revision}\n`);
    });
  },
};
