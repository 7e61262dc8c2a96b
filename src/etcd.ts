/** The program: etcd's command line, one member, etcd's exit codes. */

import { isatty } from 'node:tty';
import { AssertionError } from './base/assert.ts';
import { PACKAGE_VERSION, SERVER_VERSION, STORAGE_FORMAT } from './base/version.ts';
import { DiscoveryError } from './cluster/join.ts';
import { logSettings, parseCommandLine } from './config/command-line.ts';
import { loadConfigText } from './config/file.ts';
import type { Settings } from './config/flags.ts';
import { type LogNote, note, writeNotes } from './config/note.ts';
import { createLog, type LogOptions } from './log/lines.ts';
import type { Log } from './log/log.ts';
import { LogOutputError } from './log/outputs.ts';
import { STDERR, standardQueue } from './log/streams.ts';
import { type Member, startMember } from './member/member.ts';
import { announceStart } from './member/start-up.ts';
import { memberClock } from './platform/clock.ts';
import { defaultHost } from './platform/hosts.ts';
import { memberProxies } from './platform/http-proxy.ts';
import { honorNohup } from './platform/nohup.ts';
import {
  type Launched,
  notifyReady,
  prepareForSignals,
  stopOnSignals,
  takeLaunched,
} from './platform/service.ts';
import { flushStdio, stdio } from './platform/stdio.ts';
import { RejectedFileError } from './tls/material.ts';

/** What this program can do beside being a member: each is loaded by who asks for it. */
const COMMANDS = new Map<string, () => Promise<(words: readonly string[]) => Promise<number>>>([
  ['dev', async () => (await import('./dev/dev.ts')).dev],
  ['gateway', async () => (await import('./proxy/commands.ts')).proxyCommand('gateway')],
  ['grpc-proxy', async () => (await import('./proxy/commands.ts')).proxyCommand('grpc-proxy')],
  ['lab', async () => (await import('./lab/patroni.ts')).lab],
  ['run', async () => (await import('./dev/run.ts')).run],
  ['serve', async () => (await import('./dev/serve.ts')).serve],
]);

/** The first line of a member's log. */
const VERSION_NOTE = note('configured', 'info', 'etcd-node version', {
  'etcd-node-version': PACKAGE_VERSION,
  'storage-format': STORAGE_FORMAT,
  'etcd-version': SERVER_VERSION,
});

async function main(): Promise<void> {
  honorNohup();
  const load = COMMANDS.get(process.argv[2] ?? '');
  if (load !== undefined) {
    const exitCode = await (await load())(process.argv.slice(3));
    await flushStdio();
    process.exit(exitCode);
  }
  prepareForSignals();
  const launched = takeLaunched(process.env, process.pid);
  const parsed = parseCommandLine(process.argv.slice(2), process.env, loadConfigText, {
    program: launched.program,
    defaultHost: defaultHost(),
  });
  if (parsed.kind === 'print') {
    stdio.out(parsed.stdout);
    stdio.err(parsed.stderr);
    await flushStdio();
    process.exitCode = parsed.exitCode;
    return;
  }
  // Who says anything about the log gets etcd's forms.
  const isForPeople = !parsed.isLogSet && isatty(STDERR);
  if (parsed.kind === 'fail') {
    openLogs(parsed.log, parsed.notes, isForPeople);
    stdio.err(parsed.stderr);
    await flushStdio();
    process.exitCode = parsed.exitCode;
    return;
  }
  const { config, notes } = parsed;
  const settings = { ...logSettings(config), journal: launched.journal };
  const log = openLogs(settings, [VERSION_NOTE, ...notes], isForPeople).configured;
  try {
    await run(config, launched, log);
  } catch (error) {
    if (error instanceof AssertionError) throw error;
    if (error instanceof DiscoveryError) {
      log.warn('failed to bootstrap; discovery token was already used', {
        'discovery-token': config.discoveryToken,
        'discovery-endpoints': config.discoveryEndpoints,
        error: error.message,
      });
      log.warn('do not reuse discovery token; generate a new one to bootstrap a cluster');
      process.exit(1);
    }
    // etcd: "discovery failed", whatever it was that failed.
    const isTlsFile = error instanceof RejectedFileError;
    log.fatal(isTlsFile ? 'failed to load TLS files' : 'discovery failed', {
      error: textOf(error),
    });
  }
}

async function run(config: Settings, launched: Launched, log: Log): Promise<void> {
  announceStart(config, log);
  memberProxies.env = process.env;
  let running: Member | null = null;
  const member = await startMember({
    config,
    log,
    clock: memberClock,
    memory: null,
    pacesWatches: true,
    holdsCommits: true,
    between: (peers) => peers,
    onFatal: (error) => log.fatal('member failed', { error: textOf(error) }),
    onRemoved() {
      log.warn('server error', {
        error: 'the member has been permanently removed from the cluster',
      });
      log.warn('data-dir used by this member must be removed');
      // etcd: a success, so that nobody starts it again.
      const closed = running?.close() ?? Promise.resolve();
      closed.then(
        () => process.exit(0),
        (error: unknown) => log.fatal('failed to close etcd server', { error: textOf(error) }),
      );
    },
  });
  running = member;
  stopOnSignals((signal) => {
    log.info('received signal; shutting down', { signal });
    return member.close().catch((error: unknown) => {
      log.fatal('failed to close etcd server', { error: textOf(error) });
    });
  });
  await notifyReady(launched.notify, log);
}

const DEFAULT_LOG = { level: 'info', format: 'json', outputs: ['default'] } as const;

/**
 * Both logs, with the notes in them. `settings` is null while they are not known. etcd: an output
 * that cannot be opened is a flag that does not verify, before all others.
 */
function openLogs(settings: LogOptions | null, notes: readonly LogNote[], isForPeople: boolean) {
  const form = isForPeople ? ({ format: 'terminal' } as const) : {};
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

/** Errors that speak for themselves: the folder, the address or the settings are wrong. */
const PLAIN_ERRORS: ReadonlySet<string> = new Set([
  'BootstrapError',
  'EngineError',
  'ListenError',
  'TlsError',
  'ValueError',
  'WalCorruptError',
]);

function textOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return PLAIN_ERRORS.has(error.name) ? error.message : (error.stack ?? error.message);
}

main().catch((error: unknown) => {
  // As Go ends after a panic.
  const stack = error instanceof Error ? `\n\n${error.stack ?? ''}` : '';
  const text = `panic: ${error instanceof Error ? error.message : error}${stack}\n`;
  standardQueue(STDERR).write(Buffer.from(text), () => undefined);
  process.exit(2);
});
