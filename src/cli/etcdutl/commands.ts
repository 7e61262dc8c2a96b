/** The commands of etcdutl: their flags and texts, and what each one does. */

import { errorMessage } from '../../base/errors.ts';
import { SERVER_VERSION } from '../../base/version.ts';
import { yieldToLoop } from '../../platform/clock.ts';
import { systemDisk } from '../../platform/disk.ts';
import {
  type Call,
  type Command,
  CommandError,
  Exit,
  type Flag,
  type Program,
} from '../commands/command.ts';
import { completionCommand } from '../commands/completion.ts';
import { join, statOf } from '../commands/files.ts';
import { text } from '../commands/flags.ts';
import { interruptible } from '../commands/interruptible.ts';
import { manualCommand } from '../commands/manual.ts';
import { progressOf } from '../commands/progress.ts';
import { dataDirFlag, onlyArg } from './arguments.ts';
import { checkConfCommand } from './check-conf.ts';
import { consoleLog } from './console-log.ts';
import { defragment } from './defragment.ts';
import { hashOfDatabase, hashOfFile } from './hash-kv.ts';
import { HINTS } from './hints.ts';
import { migrate } from './migrate.ts';
import { printerOf } from './printer.ts';
import { reportJson, reportText } from './salvage/report.ts';
import { salvage } from './salvage/salvage.ts';
import { restoreCommand, statusCommand } from './snapshot-commands.ts';
import { findDatabase } from './stopped-member.ts';
import { toEtcd } from './to-etcd.ts';
import { verify } from './verify.ts';

const FORMATS = ['fields', 'json', 'protobuf', 'simple', 'table'];

const sharedFlags: readonly Flag[] = [
  {
    name: 'timeout',
    kind: 'duration',
    default: '10s',
    usage: 'time to wait to obtain a file lock on db file, 0 to block indefinitely',
  },
  {
    name: 'write-out',
    shorthand: 'w',
    kind: 'string',
    default: 'simple',
    usage: `set the output format (${FORMATS.join(', ')})`,
    values: FORMATS,
  },
];

const hashKvCommand: Command = {
  use: 'hashkv <filename>',
  short: 'Prints the KV history hash of a given file',
  flags: [
    {
      name: 'rev',
      kind: 'int',
      default: '0',
      usage: 'maximum revision to hash (default: latest revision)',
    },
  ],
  args: 'one',
  async run(call) {
    const print = printerOf(call);
    const path = call.args[0] ?? '';
    const { size } = statOf(path);
    const database = findDatabase(path);
    const progress = progressOf('Hashing', 2 * size, process.stderr);
    const timeoutMs = Number(call.flag('timeout'));
    const result = await interruptible((signal) => {
      const hashing = {
        revision: Number(call.flag('rev')),
        advance: progress.advance,
        yieldToLoop: () => yieldToLoop().then(() => signal.throwIfAborted()),
      };
      return database === null
        ? hashOfFile(path, hashing)
        : hashOfDatabase({ database, timeoutMs, signal }, hashing);
    }).finally(progress.end);
    const { hash, hashRevision, compactRevision } = result;
    print({
      columns: [
        ['hash', String(hash)],
        ['hash revision', String(hashRevision)],
        ['compact revision', String(compactRevision)],
      ],
      fields: [
        ['Hash', hash],
        ['Hash revision', hashRevision],
        ['Compact revision', compactRevision],
      ],
      json: { hash, hashRevision, compactRevision },
    });
  },
};

const walDirFlag: Flag = {
  ...text('wal-dir', '', 'Path to the WAL directory, if it is not in the data directory'),
  isDirectory: true,
};

/** Exit code for a check that could not be completed. Finding damage exits with 1. */
const NOT_CHECKED = 2;
const RESULT_LABELS = { ok: 'ok', damaged: 'FAILED', unchecked: 'NOT CHECKED' } as const;

const verifyCommand: Command = {
  use: 'verify <data-dir>',
  short: 'Checks the data directory of a stopped member for damage',
  flags: [walDirFlag],
  async run(call) {
    const { flag, out } = call;
    const path = onlyArg(call, 'verify');
    const isJson = wantsJson(call, 'verify');
    const options = { path, walDir: flag('wal-dir'), timeoutMs: Number(flag('timeout')) };
    const findings = await interruptible((signal) => verify({ ...options, signal })).catch(
      (error: Error) => {
        throw new CommandError(NOT_CHECKED, `could not check ${path}: ${error.message}`);
      },
    );
    const lines = findings.map(
      ({ part, result, detail }) => `${part}: ${RESULT_LABELS[result]}: ${detail}`,
    );
    out(`${isJson ? JSON.stringify(findings) : lines.join('\n')}\n`);
    if (findings.some(({ result }) => result === 'damaged')) {
      throw new Error(`${path} failed verification: it is damaged`);
    }
    if (findings.every(({ ok }) => ok)) return;
    throw new CommandError(NOT_CHECKED, `could not check all of ${path}; no damage was found`);
  },
};

/** Exit code for a salvage that wrote its snapshot, but with lost or uncertain data. */
const INCOMPLETE = 3;

const salvageCommand: Command = {
  use: 'salvage <data-dir> <snapshot-file>',
  short: 'Writes a snapshot of what is readable in a damaged data directory',
  needsFullName: true,
  flags: [
    walDirFlag,
    {
      name: 'keep-uncertain',
      kind: 'bool',
      default: 'false',
      usage: 'Keep the last readable value of keys, users and roles that may have changed since',
    },
  ],
  async run(call) {
    const { args, flag, out } = call;
    const [dataDir, output] = args;
    if (args.length !== 2 || !dataDir || !output) {
      throw new CommandError(Exit.BAD_ARGS, 'salvage requires a data directory and a file name');
    }
    const isJson = wantsJson(call, 'salvage');
    const report = await interruptible((signal) =>
      salvage({
        dataDir,
        output,
        walDir: flag('wal-dir') || join(dataDir, 'member', 'wal'),
        keepUncertain: call.isSet('keep-uncertain'),
        timeoutMs: Number(flag('timeout')),
        signal,
      }),
    );
    for (const part of isJson ? reportJson(report) : reportText(report)) out(part);
    if (report.losses.length === 0) return;
    throw new CommandError(INCOMPLETE, `${output} was written, but data is lost or uncertain`);
  },
};

function wantsJson({ flag }: Call, command: string): boolean {
  const format = flag('write-out');
  if (format === 'simple' || format === 'json') return format === 'json';
  const problem = `${command} supports the output formats simple and json`;
  throw new CommandError(Exit.BAD_FEATURE, problem);
}

const defragCommand: Command = {
  use: 'defrag',
  short: 'Defragments the storage of the etcd',
  flags: [
    {
      ...dataDirFlag,
      usage: 'Required. Defragments a data directory not in use by etcd.',
      required: true,
    },
  ],
  async run(call) {
    const dataDir = call.flag('data-dir');
    try {
      await defragment(dataDir, Number(call.flag('timeout')), consoleLog(call));
    } catch (error) {
      const reason = errorMessage(error);
      throw new Error(`Failed to defragment etcd data[${dataDir}] (${reason})`, { cause: error });
    }
  },
};

const migrateCommand: Command = {
  use: 'migrate',
  short:
    'Migrates schema of etcd data dir files to make them compatible with different etcd version',
  flags: [
    { ...dataDirFlag, usage: 'Path to the etcd data dir', required: true },
    {
      ...text(
        'target-version',
        '',
        'Target etcd version to migrate contents of data dir. ' +
          'Minimal value 3.5. Format "X.Y" for example 3.6.',
      ),
      required: true,
    },
    {
      name: 'force',
      kind: 'bool',
      default: 'false',
      usage: 'Ignore migration failure and forcefully override storage version. Not recommended.',
    },
    {
      ...text('to-etcd', '', "Path to a data directory to convert to Go etcd's format"),
      isDirectory: true,
      waivesRequired: true,
    },
    {
      ...text('wal-dir', '', 'With --to-etcd: path to the WAL directory, if it is separate'),
      isDirectory: true,
    },
  ],
  run(call) {
    const { flag } = call;
    const log = consoleLog(call);
    const dataDir = flag('to-etcd');
    if (dataDir === '') return interruptible((signal) => migrate(call, log, signal));
    const walDir = flag('wal-dir') || join(dataDir, 'member', 'wal');
    const timeoutMs = Number(flag('timeout'));
    const force = call.isSet('force');
    return toEtcd({ disk: systemDisk, dataDir, walDir, timeoutMs, force, log });
  },
};

/** The server version without its patch number. */
const apiVersion = SERVER_VERSION.replace(/\.\d+$/, '');

const versionCommand: Command = {
  use: 'version',
  short: 'Prints the version of etcdutl',
  run({ out }) {
    out(`etcdutl version: ${SERVER_VERSION}\nAPI version: ${apiVersion}\n`);
  },
};

const snapshotCommand: Command = {
  use: 'snapshot <subcommand>',
  short: 'Manages etcd node snapshots',
  commands: [restoreCommand, statusCommand],
};

export const etcdutl: Program = {
  use: 'etcdutl',
  short: 'An administrative command line tool for etcd3.',
  sharedFlags,
  isTerse: true,
  hints: HINTS,
  commands: [
    checkConfCommand,
    completionCommand('etcdutl'),
    defragCommand,
    hashKvCommand,
    migrateCommand,
    salvageCommand,
    snapshotCommand,
    verifyCommand,
    versionCommand,
    manualCommand(() => etcdutl),
  ],
};
