/** The `watch` command, including interactive mode and running a program for each event. */

import { EventEmitter } from 'node:events';
import { ClientError } from '../../client/errors.ts';
import { keyOf, rangeOf } from '../../client/kv/pairs.ts';
import { type EventParts, eventParts } from '../../client/watch/events.ts';
import { WatchQueue } from '../../client/watch/watch-queue.ts';
import type { WatchCreateRequest, WatchResponse } from '../../codec/gen/etcdserverpb.ts';
import { decodeKeyValue } from '../../codec/key-value.ts';
import { goQuote, goQuoteBytes } from '../../config/go-text.ts';
import { errnoText } from '../../go-forms/errno.ts';
import { drainStdio } from '../../platform/stdio.ts';
import { type Call, type Command, CommandError, Exit, type Output } from '../commands/command.ts';
import { readCommand } from '../commands/command-line.ts';
import { int, isSet } from '../commands/flags.ts';
import { type Cluster, textOf, withCluster } from './cluster.ts';
import { completeKeys } from './folders.ts';
import {
  goJsonArray,
  goJsonChunks,
  goJsonObject,
  goJsonString,
  type JsonChunks,
} from './go-json.ts';
import { KEYS } from './groups.ts';
import { hintFor } from './hints.ts';
import { inputLines, wordsOf } from './lines.ts';
import { revisionOf } from './numbers.ts';
import {
  headerFields,
  headerJson,
  isHex,
  message,
  type Part,
  pairFields,
  pairLines,
  show,
} from './output.ts';
import { variableWord } from './words.ts';

const badArgs = (problem: string): CommandError => new CommandError(Exit.BAD_ARGS, problem);

const BAD_NUMBER = 'bad number of arguments';
const NO_COMMANDS = `${BAD_NUMBER} (found separator --, but no commands)`;
const CONFLICT = `${BAD_NUMBER} (found conflicting environment key)`;

type ParsedArgs = Omit<Call, keyof Output>;

interface WatchSpec {
  readonly request: Partial<WatchCreateRequest>;
  /** The program and arguments to run for each event; empty for none. */
  readonly program: readonly string[];
}

/** The range from the ETCDCTL_WATCH_* variables. If set, the arguments must not name a key. */
interface FromEnvironment {
  readonly key: string;
  readonly rangeEnd: string;
}

function environment(): FromEnvironment {
  const key = variableWord('ETCDCTL_WATCH_KEY');
  const rangeEnd = variableWord('ETCDCTL_WATCH_RANGE_END');
  if (key === '' && rangeEnd !== '') {
    const end = goQuoteBytes(keyOf(rangeEnd));
    throw badArgs(`ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END=${end}`);
  }
  return { key, rangeEnd };
}

function parseWatch(call: ParsedArgs, preset: FromEnvironment): WatchSpec {
  const { args, dashAt } = call;
  const words = dashAt === null ? args : args.slice(0, dashAt);
  const program = dashAt === null ? [] : args.slice(dashAt);
  if (dashAt !== null && program.length === 0) throw badArgs(NO_COMMANDS);
  if (preset.key !== '' && words.length > 0) throw badArgs(CONFLICT);
  const fromPreset = [preset.key, preset.rangeEnd].filter((word) => word !== '');
  const [key, end, ...more] = preset.key === '' ? words : fromPreset;
  if (key === undefined) throw badArgs(BAD_NUMBER);
  const hasEnd = end !== undefined && more.length === 0;
  if (hasEnd && call.isSet('prefix')) {
    throw badArgs('`range_end` and `--prefix` are mutually exclusive');
  }
  const range = call.isSet('prefix')
    ? rangeOf({ prefix: key })
    : { key: keyOf(key), rangeEnd: keyOf(hasEnd ? end : '') };
  const request = {
    ...range,
    startRevision: revisionOf(call.flag('rev')),
    prevKv: call.isSet('prev-kv'),
    progressNotify: call.isSet('progress-notify'),
  };
  return { request, program };
}

export const watchCommand: Command = {
  use: 'watch [options] [key or prefix] [range_end] [--] [exec-command arg1 arg2 ...]',
  short: 'Watches events stream on keys or prefixes',
  complete: completeKeys,
  takesBytes: (index, { dashAt }) => dashAt === null || index < dashAt,
  group: KEYS,
  flags: [
    { ...isSet('interactive', 'Interactive mode'), shorthand: 'i' },
    isSet('prefix', 'Watch on a prefix if prefix is set'),
    int('rev', 'Revision to start watching'),
    isSet('prev-kv', 'get the previous key-value pair before the event happens'),
    isSet('progress-notify', 'get periodic watch progress notification from server'),
  ],
  run(given) {
    const preset = environment();
    if (given.isSet('interactive')) {
      return withCluster(given, (cluster) => watchInteractive(cluster, preset));
    }
    const spec = parseWatch(given, preset);
    return withCluster(given, async (cluster) => {
      await follow(cluster, spec, { signal: new AbortController().signal });
      throw new CommandError(Exit.INTERRUPTED, 'watch is canceled by the server');
    });
  },
};

async function watchInteractive(cluster: Cluster, preset: FromEnvironment): Promise<void> {
  const { err } = cluster.call;
  const progressRequests = new EventEmitter().setMaxListeners(0);
  const ending = new AbortController();
  const options = { progressRequests, signal: ending.signal };
  const failed = new Promise<never>((_, reject) => {
    const read = async (): Promise<void> => {
      for await (const line of inputLines()) {
        const [name, ...words] = wordsOf(line);
        if (name === undefined) {
          err(`Invalid command: ${line} (watch and progress supported)\n`);
        } else if (name === 'progress') {
          progressRequests.emit('progress');
        } else if (name !== 'watch') {
          err(`Invalid command ${line} (only support watch)\n`);
        } else if (words.length === 0 && preset.key === '') {
          err(`Invalid command ${line} (command type or key is not provided)\n`);
        } else {
          const read = readCommand(watchCommand, words);
          if ('problem' in read) throw badArgs(read.problem);
          const spec = parseWatch(read.call, preset);
          follow(cluster, spec, options).catch(reject);
        }
      }
      throw new CommandError(Exit.INVALID_INPUT, 'error reading watch request line: EOF');
    };
    read().catch(reject);
  });
  await failed.finally(() => ending.abort());
}

/** Prints a watch's responses until it is cancelled or fails, or `signal` aborts. */
async function follow(
  cluster: Cluster,
  { request, program }: WatchSpec,
  options: { readonly signal: AbortSignal; readonly progressRequests?: EventEmitter },
): Promise<void> {
  const { call } = cluster;
  try {
    const responses = new WatchQueue(cluster.connection(), request, options);
    options.progressRequests?.on('progress', () => responses.requestProgress());
    for await (const response of responses) {
      if (response.created && !response.canceled) continue;
      printResponse(call, response);
      for (const event of response.events) runFor(call, program, response, eventParts(event));
    }
  } catch (error) {
    if (options.signal.aborted) return;
    if (!(error instanceof ClientError)) throw error;
    cluster.hint(hintFor(error));
    call.err(`watch was canceled (${textOf(error)})\n`);
  }
}

function printResponse(call: Call, response: WatchResponse): void {
  const { header, events, canceled, created, compactRevision, cancelReason } = response;
  if (canceled) call.err(`watch was canceled (${reasonOf(response)})\n`);
  const isProgress = events.length === 0 && !canceled && !created && compactRevision === 0;
  if (isProgress) call.out(`progress notify: ${header?.revision ?? 0}\n`);
  const hex = isHex(call);
  const parts = events.map(eventParts);
  const known = { header, events, compactRevision, canceled, created };
  const wire = { ...known, watchId: 0, cancelReason: '', fragment: false };
  show(call, {
    ...message('Watch', wire),
    json: () => watchJson(response, cancelReason),
    simple: () =>
      parts.flatMap(({ type, pair, previous }): readonly Part[] => [
        `${type}\n`,
        ...(previous === null ? [] : pairLines(previous, hex)),
        ...pairLines(pair, hex),
      ]),
    fields: () => [
      headerFields(header, hex),
      ...parts.flatMap(({ type, pair, previous }) => [
        `"Type" : ${type}\n`,
        ...(previous === null ? [] : [pairFields('Prev', previous, hex)]),
        pairFields('', pair, hex),
      ]),
    ],
  });
}

function reasonOf({ compactRevision, cancelReason }: WatchResponse): string {
  if (compactRevision > 0) return 'etcdserver: mvcc: required revision has been compacted';
  if (cancelReason === '') return 'etcdserver: mvcc: required revision is a future revision';
  return cancelReason;
}

function watchJson(response: WatchResponse, reason: string): JsonChunks {
  const { header, events } = response;
  const list = events.map((event) => goJsonChunks('mvccpb.Event', event));
  const rest = goJsonObject({
    CompactRevision: String(response.compactRevision),
    Canceled: String(response.canceled),
    Created: String(response.created),
    CancelReason: goJsonString(reason),
  });
  return [
    `{"Header":${headerJson(header)},"Events":`,
    ...(list.length === 0 ? ['null'] : goJsonArray(list)),
    `,${rest.slice(1)}`,
  ];
}

/** Runs `program` for one event, synchronously, so that events are handled in order. */
function runFor(
  { err }: Call,
  program: readonly string[],
  { header }: WatchResponse,
  { type, pair }: EventParts,
): void {
  const [name, ...args] = program;
  if (name === undefined) return;
  const { key, value } = decodeKeyValue(pair);
  const env = {
    ...process.env,
    ETCD_WATCH_REVISION: String(header?.revision ?? 0),
    ETCD_WATCH_EVENT_TYPE: `"${type}"`,
    ETCD_WATCH_KEY: goQuoteBytes(key),
    ETCD_WATCH_VALUE: goQuoteBytes(Buffer.from(value).toString('latin1')),
  };
  drainStdio();
  const { spawnSync } = process.getBuiltinModule('node:child_process');
  const ended = spawnSync(name, args, { env, stdio: ['ignore', 'inherit', 'inherit'] });
  const problem = problemOf(name, ended);
  if (problem === null) return;
  err(`command [${program.map(goQuote).join(' ')}] error (${problem})\n`);
  throw new CommandError(Exit.ERROR, '');
}

interface ChildExit {
  readonly error?: NodeJS.ErrnoException | undefined;
  readonly status: number | null;
  readonly signal: NodeJS.Signals | null;
}

/** Returns Go's error message for a failed child process, or null if it succeeded. */
export function problemOf(name: string, { error, status, signal }: ChildExit): string | null {
  if (error !== undefined) {
    const reason = errnoText(error.code);
    // Go's PATH search skips files that it cannot read or execute, so they count as not found.
    const isMissing = reason !== undefined && !name.includes('/');
    if (isMissing) return `exec: ${goQuote(name)}: executable file not found in $PATH`;
    return `fork/exec ${name}: ${reason ?? error.message}`;
  }
  if (signal !== null) return `signal: ${SIGNAL_TEXTS[signal] ?? signal}`;
  return status === 0 ? null : `exit status ${status}`;
}

const SIGNAL_TEXTS: { readonly [signal in NodeJS.Signals]?: string } = {
  SIGHUP: 'hangup',
  SIGINT: 'interrupt',
  SIGKILL: 'killed',
  SIGSEGV: 'segmentation fault',
  SIGTERM: 'terminated',
};
