/** Sends the members' logs to a logger, log outputs or memory, or discards them. */

import { ValueError } from '../../../base/value-error.ts';
import { logSettings } from '../../../config/command-line.ts';
import type { Settings } from '../../../config/flags.ts';
import { type Log, type Logger, type LogLevel, logOn, silentLog } from '../../../log/log.ts';
import { LogOutputError, openOutputs } from '../../../log/outputs.ts';
import { LEVELS, LOG_SETTINGS, type Plan } from '../options.ts';
import { warn } from '../warnings.ts';

/** The end of the server's log. In a cluster, each line begins with the name of its member. */
export interface ServerLog {
  /** The last 1 000 lines at most, oldest first. */
  readonly lines: readonly string[];
  /** How many older lines were dropped. */
  readonly dropped: number;
}

export interface LoggedLine {
  readonly text: string;
  readonly level: Exclude<LogLevel, 'panic'>;
  readonly msg: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

const LINES_MAX = 1000;
const LINE_LENGTH_MAX = 8192;

export class ServerLogs {
  readonly #plan: Plan;
  readonly #lines: string[] = [];
  readonly #closers: (() => void)[] = [];
  #dropped = 0;
  /** The log writer. All members share it across restarts, so that only one rotates a file. */
  #output: ((line: string) => void) | null = null;

  constructor(plan: Plan) {
    this.#plan = plan;
  }

  /**
   * Opens a member's log. `prefix` begins each line that `keepLog` keeps. Rejects with a
   * `ValueError` for an unusable output.
   */
  async open(config: Settings, prefix: string): Promise<Log> {
    const { kit, settings } = this.#plan;
    if (typeof kit.logger === 'object') return logOn(kit.logger);
    const keep = (line: string): void => this.#keep(prefix + line);
    if (kit.log === undefined && LOG_SETTINGS.every((name) => settings[name] === undefined)) {
      return kit.keepLog === true ? logOn(infoLogger(keep)) : silentLog();
    }
    // Loaded on demand: most tests log nothing.
    const { createLog } = await import('../../../log/lines.ts');
    const { level, format, outputs } = logSettings(config);
    const isForPeople = process.stderr.isTTY && !settings.logFormat && !settings.logOutputs;
    this.#output ??= this.#openOutputs(config);
    return createLog({
      level: kit.log ?? level,
      format: isForPeople ? 'terminal' : format,
      outputs,
      write: (line) => {
        this.#output?.(line);
        if (kit.keepLog === true) keep(line.trimEnd());
      },
    });
  }

  /** Takes a line that another program has logged. */
  relay(prefix: string, { text, level, msg, fields }: LoggedLine): void {
    const { keepLog, log, logger } = this.#plan.kit;
    if (keepLog === true) this.#keep(prefix + text);
    if (typeof logger === 'object') logger[level](fields, msg);
    if (log !== undefined && LEVELS.indexOf(level) >= LEVELS.indexOf(log)) {
      process.stderr.write(`${prefix}${text}\n`);
    }
  }

  read(): ServerLog {
    if (this.#plan.kit.keepLog !== true) throw new ValueError('serverLog() requires keepLog: true');
    return { lines: [...this.#lines], dropped: this.#dropped };
  }

  close(): void {
    this.#output = null;
    for (const close of this.#closers.splice(0)) close();
  }

  #openOutputs(config: Settings): (line: string) => void {
    const { outputs, rotation } = logSettings(config);
    try {
      return openOutputs({
        outputs,
        rotation,
        journal: null,
        onOpened: (close) => this.#closers.push(close),
        onProblem: (error) => warn('ETCD_NODE_LOG', `failed to rotate the log: ${error}`),
        onDropped: (output, lines) => warn('ETCD_NODE_LOG', `dropped ${lines} lines for ${output}`),
      });
    } catch (cause) {
      if (!(cause instanceof LogOutputError)) throw cause;
      throw new ValueError(`option logOutputs: ${cause.message}`, { cause });
    }
  }

  #keep(line: string): void {
    // A plain slice would keep the whole line in memory.
    const kept = Buffer.from(line.slice(0, LINE_LENGTH_MAX)).toString();
    if (this.#lines.push(kept) <= LINES_MAX) return;
    this.#lines.shift();
    this.#dropped++;
  }
}

function infoLogger(write: (line: string) => void): Logger {
  const at = (level: string) => (fields: object, msg: string) => {
    const text = JSON.stringify(fields, (_, value) =>
      typeof value === 'bigint' ? String(value) : value,
    );
    write(`${level} ${msg} ${text}`);
  };
  return {
    debug: () => undefined,
    info: at('info'),
    warn: at('warn'),
    error: at('error'),
    fatal: at('fatal'),
    isLevelEnabled: (level) => level !== 'debug' && level !== 'trace',
  };
}
