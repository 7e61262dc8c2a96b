/** Entry point of `etcd`: runs one member, with etcd's command line and exit codes. */

import { isatty } from 'node:tty';
import { AssertionError } from './base/assert.ts';
import { errorCode, errorMessage } from './base/errors.ts';
import { PACKAGE_VERSION, SERVER_VERSION, STORAGE_FORMAT } from './base/version.ts';
import { DiscoveryError } from './cluster/first-start.ts';
import { logSettings, parseCommandLine } from './config/command-line.ts';
import { loadConfigText } from './config/file.ts';
import type { Settings } from './config/flags.ts';
import { type LogNote, note, writeNotes } from './config/note.ts';
import { replacedBytesError } from './config/replaced-bytes.ts';
import { createLog, type LogOptions } from './log/lines.ts';
import type { Log } from './log/log.ts';
import { LogOutputError } from './log/outputs.ts';
import { STDERR, standardQueue } from './log/streams.ts';
import { type Member, startMember } from './member/member.ts';
import { announceStart, hasData, OWNER_HINT } from './member/start-up.ts';
import { MEMBER_REMOVED } from './peer/headers.ts';
import { memberClock } from './platform/clock.ts';
import { defaultHost } from './platform/hosts.ts';
import { memberProxies } from './platform/http-proxy.ts';
import { honorNohup } from './platform/nohup.ts';
import {
  type Launched,
  prepareForSignals,
  StartupReport,
  stopOnSignals,
  takeLaunched,
} from './platform/service.ts';
import { flushStdio, stdio } from './platform/stdio.ts';
import { RejectedFileError } from './tls/material.ts';

/** Subcommands. Each is imported only when it is invoked. */
const COMMANDS = new Map<string, () => Promise<(words: readonly string[]) => Promise<number>>>([
  ['dev', async () => (await import('./kit/dev/dev.ts')).dev],
  ['gateway', async () => (await import('./cli/proxy/commands.ts')).proxyCommand('gateway')],
  ['go-package', async () => (await import('./kit/dev/go-package.ts')).goPackage],
  ['grpc-proxy', async () => (await import('./cli/proxy/commands.ts')).proxyCommand('grpc-proxy')],
  ['lab', async () => (await import('./lab/patroni.ts')).lab],
  ['run', async () => (await import('./kit/dev/run.ts')).run],
  ['serve', async () => (await import('./kit/dev/serve.ts')).serve],
]);

/** The first line of a member's log. */
const VERSION_NOTE = note('configured', 'info', 'etcd-node version', {
  'etcd-node-version': PACKAGE_VERSION,
  'storage-format': STORAGE_FORMAT,
  'etcd-version': SERVER_VERSION,
});

async function main(): Promise<void> {
  honorNohup();
  const args = withoutAliases(process.argv.slice(2));
  const replaced = replacedBytesError(args, process.env);
  if (replaced !== null) {
    stdio.err(`${replaced}\n`);
    process.exitCode = 2;
    return flushStdio();
  }
  const [word = ''] = args;
  const load = COMMANDS.get(word);
  if (load !== undefined) {
    const exitCode = await (await load())(args.slice(1));
    await flushStdio();
    process.exit(exitCode);
  }
  prepareForSignals();
  const launched = takeLaunched(process.env);
  const host = { program: launched.program, defaultHost: defaultHost(), hasData };
  const parsed = parseCommandLine(args, process.env, loadConfigText, host);
  if (parsed.kind === 'print') {
    stdio.err(parsed.stderr);
    await flushStdio();
    stdio.out(parsed.stdout);
    await flushStdio();
    process.exitCode = parsed.exitCode;
    return;
  }
  // Any explicit log setting selects etcd's log formats, even on a terminal.
  const useTerminalFormat = !parsed.isLogSet && isatty(STDERR);
  if (parsed.kind === 'fail') {
    openLogs(parsed.log, parsed.notes, useTerminalFormat);
    stdio.err(/^[a-z]/i.test(word) ? unknownCommand(word) : parsed.stderr);
    await flushStdio();
    process.exitCode = parsed.exitCode;
    return;
  }
  const { config, notes } = parsed;
  const settings = { ...logSettings(config), journal: launched.journal };
  const log = openLogs(settings, [VERSION_NOTE, ...notes], useTerminalFormat).configured;
  try {
    await run(config, launched, log);
  } catch (error) {
    if (error instanceof AssertionError) throw error;
    // A member can learn of its removal while it rebuilds its backend, and then exits with 0. With
    // --ext-join it fails instead: it has not checked whether a newer member took over its peer
    // URL, and a clean exit would leave that member down unnoticed.
    if (textOf(error) === MEMBER_REMOVED && config.extJoin.length === 0)
      return exitAsRemoved(null, log);
    if (error instanceof DiscoveryError) {
      log.warn('failed to bootstrap; discovery token was already used', {
        'discovery-token': config.discoveryToken,
        'discovery-endpoints': config.discoveryEndpoints,
        error: error.message,
      });
      log.warn('do not reuse discovery token; generate a new one to bootstrap a cluster');
      process.exit(1);
    }
    // etcd logs "discovery failed" for a startup error of any cause.
    const isTlsFile = error instanceof RejectedFileError;
    const failure = config.extJoin.length > 0 ? 'failed to start' : 'discovery failed';
    log.fatal(isTlsFile ? 'failed to load TLS files' : failure, {
      error: textOf(error),
      ...hintFor(textOf(error)),
    });
  }
}

const START_HINTS: readonly (readonly [error: RegExp, hint: string])[] = [
  [
    /address already in use/,
    'stop the program on that port, or change it in --listen-client-urls or --listen-peer-urls',
  ],
  [/another process uses the database/, 'stop that process, or give another --data-dir'],
  [/(cannot access|cannot open the database|EACCES:).* permission denied/i, OWNER_HINT],
  [
    /^open .*: no such file or directory$/,
    'correct the setting that names this file; a relative path starts at the working directory',
  ],
  [
    /has already been bootstrapped/,
    'this member has lost its data; start it with --ext-join and the client URLs of the others',
  ],
  [/member count is unequal/, 'set --initial-cluster to the list that "etcdctl member add" prints'],
];

function hintFor(error: string): { readonly hint?: string } {
  const found = START_HINTS.find(([pattern]) => pattern.test(error));
  return found === undefined ? {} : { hint: found[1] };
}

/** Rewrites `help [COMMAND]` to `--help` and `version` to `--version`, as in etcdctl. */
function withoutAliases(args: readonly string[]): readonly string[] {
  const [word, ...rest] = args;
  if (word === 'help') return [...rest.filter((name) => !/^(help|version)$/.test(name)), '--help'];
  return word === 'version' ? ['--version', ...rest] : args;
}

function unknownCommand(word: string): string {
  const names = [...COMMANDS.keys()].join(', ');
  return (
    `Unknown command ${JSON.stringify(word)}. The commands are ${names}, version and help.\n` +
    'Without a command, a member starts. To read or write keys, use etcdctl.\n'
  );
}

async function run(config: Settings, launched: Launched, log: Log): Promise<void> {
  announceStart(config, log);
  memberProxies.env = process.env;
  let running: Member | null = null;
  const startup = new StartupReport(launched.notify, log);
  const member = await startMember({
    config,
    log,
    clock: memberClock,
    memory: null,
    pacesWatches: true,
    toleratesStalls: true,
    failsOverFast: true,
    holdsCommits: true,
    wrapPeers: (peers) => peers,
    // Outgoing gRPC calls use etcdctl's transport, because it loads much faster than grpc-js.
    async openChannel(url, options) {
      const { SocketChannel } = await import('./cli/etcdctl/transport/channel.ts');
      return new SocketChannel(url, options, log);
    },
    startup,
    onFatal: (error) => log.fatal('member failed', { error: textOf(error) }),
    onRemoved: () => void exitAsRemoved(running, log),
  });
  running = member;
  stopOnSignals((signal) => {
    log.info('received signal; shutting down', { signal });
    return member.close().catch((error: unknown) => {
      log.fatal('failed to close etcd server', { error: textOf(error) });
    });
  });
  await startup.ready();
}

/** Exits with 0, as etcd does, so that a supervisor does not restart the member. */
async function exitAsRemoved(member: Member | null, log: Log): Promise<void> {
  log.warn('server error', { error: MEMBER_REMOVED });
  log.warn('data-dir used by this member must be removed');
  await member?.close().catch((error: unknown) => {
    log.fatal('failed to close etcd server', { error: textOf(error) });
  });
  process.exit(0);
}

const DEFAULT_LOG = { level: 'info', format: 'json', outputs: ['default'] } as const;

/**
 * Opens the default and configured loggers and writes `notes` to them. `settings` is null if not
 * yet known. As in etcd, an output that cannot be opened is reported before any other flag error.
 */
function openLogs(
  settings: LogOptions | null,
  notes: readonly LogNote[],
  useTerminalFormat: boolean,
) {
  const form = useTerminalFormat ? ({ format: 'terminal' } as const) : {};
  const log = createLog({ ...DEFAULT_LOG, ...form });
  try {
    const configured = settings === null ? log : createLog({ ...settings, ...form });
    const logs = { byDefault: log, configured };
    writeNotes(notes, logs);
    return logs;
  } catch (error) {
    if (!(error instanceof LogOutputError)) throw error;
    const isEarly = ({ via, msg }: LogNote): boolean => via === 'default' || msg === 'Running: ';
    writeNotes(notes.filter(isEarly), { byDefault: log, configured: null });
    log.warn('failed to verify flags', { error: error.message });
    return process.exit(1);
  }
}

/** Errors in the data directory, an address or the settings. They are logged without a stack. */
const PLAIN_ERRORS: ReadonlySet<string> = new Set([
  'BootstrapError',
  'EngineError',
  'ListenError',
  'TlsError',
  'ValueError',
  'WalCorruptError',
]);

function textOf(error: unknown): string {
  if (!Error.isError(error)) return String(error);
  const isDenied = errorCode(error) === 'EACCES';
  return isDenied || PLAIN_ERRORS.has(error.name) ? error.message : (error.stack ?? error.message);
}

main().catch((error: unknown) => {
  // Mimic a Go panic: print the message and stack, and exit with code 2.
  const stack = Error.isError(error) ? `\n\n${error.stack ?? ''}` : '';
  const text = `panic: ${errorMessage(error)}${stack}\n`;
  standardQueue(STDERR).write(Buffer.from(text), () => undefined);
  process.exit(2);
});
