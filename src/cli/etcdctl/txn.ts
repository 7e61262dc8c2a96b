/** `txn`: reads comparisons, success requests and failure requests from standard input. */

import type { Key, LeaseId } from '../../base/types.ts';
import { keyOf } from '../../client/kv/pairs.ts';
import {
  type Compare,
  CompareResult,
  CompareTarget,
  type RequestOp,
  type ResponseOp,
  type TxnResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { goQuoteBytes, goUnquote, saturate } from '../../config/go-text.ts';
import { type Command, CommandError, Exit, nameOf, type Program } from '../commands/command.ts';
import { readCommand } from '../commands/command-line.ts';
import { isSet } from '../commands/flags.ts';
import { withCluster } from './cluster.ts';
import { KEYS } from './groups.ts';
import {
  deleteCommand,
  deleteFields,
  deleteLines,
  deleteRequest,
  getCommand,
  getRequest,
  putCommand,
  putFields,
  putLines,
  putRequest,
  rangeFields,
  rangeLines,
  warnBeforeRangeDelete,
} from './keys.ts';
import { inputLines, wordsOf } from './lines.ts';
import { decimalOf, signedHexOf } from './numbers.ts';
import { headerFields, isHex, message, type Part, show } from './output.ts';
import { trimSpace } from './words.ts';

const invalid = (problem: string): CommandError => new CommandError(Exit.INVALID_INPUT, problem);

export const txnCommand: Command = {
  use: 'txn [options]',
  short: 'Txn processes all the requests in one transaction',
  long: `Txn reads multiple etcd requests from standard input \
and applies them as a single atomic transaction.

A transaction consists of three components:
1) a list of conditions,
2) a list of requests to apply if all the conditions are true,
3) a list of requests to apply if any condition is false.

Example interactive stdin usage:

---
etcdctl txn -i
# compares:
mod("key1") > "0"

# success requests (get, put, delete):
put key1 "overwrote-key1"

# failure requests (get, put, delete):
put key1 "created-key1"
put key2 "some extra key"
---

Refer to https://github.com/etcd-io/etcd/blob/main/etcdctl/README.md#txn-options.`,
  group: KEYS,
  flags: [{ ...isSet('interactive', 'Input transaction in interactive mode'), shorthand: 'i' }],
  run(given) {
    if (given.args.length > 0) {
      throw new CommandError(Exit.BAD_ARGS, 'txn command does not accept argument');
    }
    return withCluster(given, async (cluster) => {
      const { call } = cluster;
      const lines = inputLines();
      const section = async <T>(name: string, read: (line: string) => T): Promise<Awaited<T>[]> => {
        if (call.isSet('interactive')) call.out(`${name}:\n`);
        const items: Awaited<T>[] = [];
        for (;;) {
          const { value } = await lines.next();
          if (value === undefined) throw invalid('EOF');
          const line = trimSpace(value);
          if (line === '') return items;
          items.push(await read(line));
        }
      };
      const request = (line: string) => requestOf(line, call.err);
      const compare = await section('compares', compareOf);
      const success = await section('success requests (get, put, del)', request);
      const failure = await section('failure requests (get, put, del)', request);
      const txnResponse = await cluster.client().rpc.txn({ compare, success, failure });
      show(call, {
        ...message('Txn', txnResponse),
        simple: () => txnLines(txnResponse, isHex(call)),
        fields: () => txnFields(txnResponse, isHex(call)),
      });
    });
  },
};

/** The commands allowed in a request line. They take the same flags as on the command line. */
const requests: Program = {
  use: '',
  short: '',
  commands: [putCommand, getCommand, deleteCommand].map(({ group, ...command }) => command),
};

async function requestOf(line: string, err: (text: string) => void): Promise<RequestOp> {
  const words = wordsOf(line);
  if (words.length < 2) throw invalid(`invalid txn compare request: ${line}`);
  const parsed = readCommand(requests, words);
  if ('problem' in parsed) {
    if (parsed.usage.startsWith('Usage')) err(parsed.usage);
    throw invalid(`invalid txn request: ${line}`);
  }
  const { path, call } = parsed;
  switch (nameOf(path[1] ?? path[0])) {
    case 'put':
      return { request: { case: 'requestPut', value: putRequest(call) } };
    case 'get':
      return { request: { case: 'requestRange', value: getRequest(call) } };
    default: {
      const value = deleteRequest(call);
      await warnBeforeRangeDelete({ ...call, err, out: () => undefined });
      return { request: { case: 'requestDeleteRange', value } };
    }
  }
}

const RESULTS: Readonly<Record<string, number>> = {
  '=': CompareResult.EQUAL,
  '!=': CompareResult.NOT_EQUAL,
  '<': CompareResult.LESS,
  '>': CompareResult.GREATER,
};

const QUOTED = /^ *("(?:[^"\\]|\\.)*"|`[^`]*`)/;

/** Parses a comparison such as `mod("key") > "0"`. A syntax error shows the part that parsed. */
function compareOf(line: string): Compare {
  const open = line.indexOf('(');
  if (open < 0) throw invalid(`malformed comparison: ${line}`);
  const target = line.slice(0, open);
  let rest = line.slice(open + 1);
  const take = (pattern: RegExp): string | null => {
    const found = pattern.exec(rest);
    rest = rest.slice(found?.[0].length ?? 0);
    return found?.[1] ?? null;
  };
  const unquoted = (text: string | null): string | null =>
    text === null ? null : goUnquote(keyOf(text));
  const key = unquoted(take(QUOTED));
  const sign = key === null || take(/^(\) +)/) === null ? null : take(/^([^ ]+)/);
  const value = sign === null || take(/^( +)/) === null ? null : unquoted(take(QUOTED));
  if (key === null || sign === null || value === null) {
    const name = goQuoteBytes(key ?? '');
    const text = goQuoteBytes(value ?? '');
    const got = `${target}(${name}) ${sign ?? ''} ${text}`;
    throw invalid(`malformed comparison: ${line}; got ${got}`);
  }
  const result = RESULTS[sign];
  // etcd's etcdctl panics on an unknown operator; report an error instead.
  if (result === undefined) throw invalid(`malformed comparison: ${line} (unknown result ${sign})`);
  const compare = { key: key as Key, rangeEnd: '' as Key, result };
  const number = (read: (text: string) => bigint | string): bigint => {
    const found = read(value);
    if (typeof found === 'string') throw invalid(`invalid txn compare request: ${line}`);
    return found;
  };
  const count = (): number => saturate(number(decimalOf));
  switch (target) {
    case 'ver':
    case 'version':
      return {
        ...compare,
        target: CompareTarget.VERSION,
        targetUnion: { case: 'version', value: count() },
      };
    case 'c':
    case 'create':
      return {
        ...compare,
        target: CompareTarget.CREATE,
        targetUnion: { case: 'createRevision', value: count() },
      };
    case 'm':
    case 'mod':
      return {
        ...compare,
        target: CompareTarget.MOD,
        targetUnion: { case: 'modRevision', value: count() },
      };
    case 'val':
    case 'value':
      return {
        ...compare,
        target: CompareTarget.VALUE,
        targetUnion: { case: 'value', value: Buffer.from(value, 'latin1') },
      };
    case 'lease':
      return {
        ...compare,
        target: CompareTarget.LEASE,
        targetUnion: { case: 'lease', value: number(signedHexOf) as LeaseId },
      };
    default:
      throw invalid(`malformed comparison: ${line} (unknown target ${target})`);
  }
}

function txnLines({ succeeded, responses }: TxnResponse, hex: boolean): readonly Part[] {
  const lines = ({ response }: ResponseOp): readonly Part[] => {
    switch (response?.case) {
      case 'responseRange':
        return rangeLines(response.value, hex);
      case 'responsePut':
        return putLines(response.value, hex);
      case 'responseDeleteRange':
        return deleteLines(response.value, hex);
      default:
        return [];
    }
  };
  const outcome = succeeded ? 'SUCCESS\n' : 'FAILURE\n';
  return [outcome, ...responses.flatMap((response) => ['\n', ...lines(response)])];
}

function txnFields({ header, succeeded, responses }: TxnResponse, hex: boolean): readonly Part[] {
  const fields = ({ response }: ResponseOp): readonly Part[] => {
    switch (response?.case) {
      case 'responseRange':
        return rangeFields(response.value, hex);
      case 'responsePut':
        return putFields(response.value, hex);
      case 'responseDeleteRange':
        return deleteFields(response.value, hex);
      default:
        return [];
    }
  };
  return [headerFields(header, hex), `"Succeeded" : ${succeeded}\n`, ...responses.flatMap(fields)];
}
