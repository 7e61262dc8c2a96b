/** `etcd-node dev`: an in-memory member that serves the web UI and prints each change. */

import { styleText } from 'node:util';
import { errorMessage } from '../../base/errors.ts';
import type { Stop } from '../../base/ports.ts';
import { programName } from '../../base/program-name.ts';
import { PACKAGE_NAME, PACKAGE_VERSION } from '../../base/version.ts';
import type { WatchEvent, Watcher } from '../../client/watch/watch.ts';
import { standardLog } from '../../log/outputs.ts';
import { STDOUT } from '../../log/streams.ts';
import { after, systemClock } from '../../platform/clock.ts';
import { stdio } from '../../platform/stdio.ts';
import { ListenError } from '../../server/front/listener.ts';
import { type Etcd, startEtcd } from '../embed/member.ts';
import {
  type Arguments,
  KIT_FLAGS,
  type KitFlags,
  kitOptionsOf,
  type Syntax,
  usageError,
  wholeNumber,
  withArguments,
} from './arguments.ts';

interface Own extends KitFlags {
  readonly port: number;
}

const SYNTAX: Syntax<Own> = {
  use: 'dev [flags] [server flags] [<seed file>]',
  long: `Starts an in-memory member on 127.0.0.1 with the web UI, and prints up to 20 changes a second.
See ${programName()} --help for server flags.`,
  ownFlags: {
    ...KIT_FLAGS,
    port: wholeNumber(
      0,
      65_535,
      'the client port (default 2379, or a free port if that is in use)',
    ),
  },
  reserved: ['listen-client-urls'],
};
const PORT = 2379;
/** The maximum number of changes printed per second. */
const CHANGES_TOLD_MAX = 20;
const VALUE_SHOWN_MAX = 60;

/** Runs `etcd-node dev` with the arguments `words`, and returns the exit code. */
export function dev(words: readonly string[]): Promise<number> {
  return withArguments(words, SYNTAX, async (given) => {
    const stopping = new AbortController();
    const stopped = new Promise((resolve) => {
      process.once('SIGINT', resolve).once('SIGTERM', resolve);
    });
    const etcd = await start(given);
    const changes = etcd.client.watch({ prefix: '' });
    // Wait for the watch before announcing the member, so that no client's change is missed. If the
    // watch fails, `tellChanges` prints the error.
    await changes.ready().catch(() => {});
    const telling = tellChanges(changes, stopping.signal);
    greet(etcd, given);
    await stopped;
    stopping.abort();
    await etcd.close();
    await telling;
    return 0;
  });
}

/** Starts the member. Without --port it uses 2379, or a free port if that is in use. */
async function start({ own, options, call }: Arguments<Own>): Promise<Etcd> {
  const { port, ...kit } = own;
  const [seed, extra] = own.seed === undefined ? call.args : [own.seed, ...call.args];
  if (extra !== undefined) throw usageError(`unexpected argument ${extra}`);
  const startAt = (chosen: number): Promise<Etcd> =>
    startEtcd({
      listenClientUrls: [`http://127.0.0.1:${chosen}`],
      memory: !options.dataDir && !options.walDir,
      // The variable ETCD_NODE_PROGRAM is for tests, and must not hand this data to another program.
      program: '',
      extUi: true,
      keepAlive: true,
      behaveAs: '3.7',
      log: 'error',
      ...(seed === undefined ? {} : { seed }),
      ...kitOptionsOf(kit),
      ...options,
    });
  try {
    return await startAt(port ?? PORT);
  } catch (error) {
    if (port !== undefined || !(error instanceof ListenError)) throw error;
    return startAt(0);
  }
}

function greet({ clientUrls: [url = ''] }: Etcd, { options }: Arguments<Own>): void {
  const line = (name: string, text: string): string => `  ${styled('dim', name)}  ${text}\n`;
  const product = `${styled('bold', PACKAGE_NAME)} ${PACKAGE_VERSION}`;
  const storage = options.dataDir || 'memory';
  print(
    `\n  ${product}, data in ${storage}. Ctrl+C stops it.\n\n` +
      line('clients', `export ETCDCTL_ENDPOINTS=${url}`) +
      (options.extUi === false ? '\n' : line('web UI ', `${url}/ui/\n`)),
  );
}

/** Prints each change until the member is closed or the watch fails. */
async function tellChanges(changes: Watcher, stopping: AbortSignal): Promise<void> {
  let told = 0;
  let stopTimer: Stop | undefined;
  const endSecond = (): void => {
    stopTimer?.();
    if (told > CHANGES_TOLD_MAX) {
      write(new Date(), 'dim', `and ${told - CHANGES_TOLD_MAX} more; "etcdctl watch" shows all`);
    }
    told = 0;
  };
  try {
    for await (const event of changes) {
      if (told === 0) stopTimer = after(systemClock, 1000, endSecond);
      if (told++ < CHANGES_TOLD_MAX) tell(new Date(), event);
    }
  } catch (error) {
    if (stopping.aborted) return;
    // The watch can fail while the member runs, for example when authentication is enabled.
    write(new Date(), 'yellow', `stopped printing changes: ${errorMessage(error)}`);
  } finally {
    endSecond();
  }
}

function tell(now: Date, { type, key, bytes, value }: WatchEvent): void {
  if (type === 'delete') return write(now, 'red', `delete ${legible(key)}`);
  const text = value.length > VALUE_SHOWN_MAX ? `${bytes.length} bytes` : legible(value);
  write(now, 'green', `put ${legible(key)} ${styled('dim', text)}`);
}

/** Replaces control characters, so that stored data cannot send escape codes to the terminal. */
function legible(text: string): string {
  return text.replace(/[^\P{C}]/gu, '·');
}

type Style = 'bold' | 'dim' | 'green' | 'red' | 'yellow';

function write(now: Date, style: Style, text: string): void {
  const [word = '', ...rest] = text.split(' ');
  const time = styled('dim', now.toTimeString().slice(0, 8));
  print(`${time} ${styled(style, word)} ${rest.join(' ')}\n`);
}

/**
 * Writes to stdout, and drops lines if the reader stalls or closes, so that printing cannot stop
 * the member. On Windows it uses Node's stream, which converts the text for the console.
 */
const print =
  process.platform === 'win32'
    ? stdio.out
    : standardLog(STDOUT, (lines) => write(new Date(), 'yellow', `dropped ${lines} unread lines`));

function styled(style: Style, text: string): string {
  return process.stdout.isTTY && process.stdout.hasColors() ? styleText(style, text) : text;
}
