/**
 * Where audit lines go: a regular file, which is rotated, or a pipe, socket or device.
 *
 * A full disk or a stalled reader must not become an outage, so requests are served even if their
 * lines are lost. Every loss is counted, an error is logged at most once a minute, and a `lost`
 * event with the number of lines precedes the next line that can be written.
 */

import { errorCode } from '../../base/errors.ts';
import { monotonicMs } from '../../base/host.ts';
import { limits } from '../../base/limits.ts';
import type { Log } from '../../log/log.ts';
import { RotatedFile } from '../../log/rotation.ts';
import { droppedLines, type OpenStream, openStream, QUEUED_BYTES_MAX } from '../../log/streams.ts';
import { removeTornLine } from '../../log/torn-line.ts';
import { type Done, EXIT_WAIT_MS } from '../../log/write-queue.ts';

export interface AuditFile {
  write(line: string): void;
  /**
   * Resolves when the queued lines are written, or when the log's reader is 1 s behind. Returns
   * `null` if there is no need to wait.
   */
  written(): Promise<void> | null;
  close(): void;
}

interface Target extends Omit<AuditFile, 'write'> {
  write(line: Buffer, done: Done): void;
}

/** A persistent write failure is logged at most once per this interval. */
const REPORT_INTERVAL_MS = 60_000;

/** Returns `null` if `path` is empty. Throws if the file cannot be written. */
export function openAuditFile(path: string, name: string, log: Log): AuditFile | null {
  if (path === '') return null;
  const stream = openStream(path);
  let lost = stream === null && hadTornLine(path, log) ? 1 : 0;
  let reportedMs = Number.NEGATIVE_INFINITY;
  const target = stream === null ? fileTarget(path, log) : streamTarget(stream, log);
  const event = (fields: object): Buffer =>
    Buffer.from(`${JSON.stringify({ time: new Date().toISOString(), ...fields })}\n`);
  const failures: Error[] = [];
  target.write(event({ event: 'opened', member: name }), (error) => error && failures.push(error));
  if (failures.length > 0) {
    target.close();
    throw failures[0];
  }
  const markGap = (): void => {
    const lines = lost;
    lost = 0;
    target.write(event({ event: 'lost', lines }), (error) => {
      if (error !== null) lost += lines;
    });
  };
  const done: Done = (error) => {
    if (error === null) return;
    lost++;
    droppedLines.audit++;
    if (monotonicMs() - reportedMs < REPORT_INTERVAL_MS) return;
    reportedMs = monotonicMs();
    log.error('audit line could not be written', { error: String(error), 'lost-lines': lost });
  };
  return {
    write(line) {
      if (lost > 0) markGap();
      target.write(Buffer.from(line, 'utf8'), done);
    },
    written: target.written,
    close() {
      if (lost > 0) markGap();
      target.close();
    },
  };
}

function hadTornLine(path: string, log: Log): boolean {
  try {
    return removeTornLine(path, '{"time":"');
  } catch (error) {
    // The check for a torn last line fails on an append-only or write-only file, which can still
    // serve as the log.
    if (errorCode(error) !== 'ENOENT') {
      log.warn('cannot check the last line of the audit log', { error: String(error) });
    }
    return false;
  }
}

function fileTarget(path: string, log: Log): Target {
  const rotation = {
    maxSize: limits.auditFileMibMax,
    maxBackups: limits.auditFilesMax,
    maxAge: 0,
    localTime: false,
    compress: false,
  };
  const file = new RotatedFile(path, rotation, (error) =>
    log.warn('failed to clean up rotated audit logs', { error: String(error) }),
  );
  return {
    write(line, done) {
      try {
        file.write(line);
      } catch (error) {
        return done(error as Error);
      }
      done(null);
    },
    written: () => null,
    close: () => file.close(),
  };
}

function streamTarget({ queue, close }: OpenStream, log: Log): Target {
  let unwritten = 0;
  let isClosed = false;
  return {
    write(line, done) {
      if (isClosed) return done(new Error('the log is closed'));
      if (queue.bytes >= QUEUED_BYTES_MAX) return done(new Error('the reader is too slow'));
      unwritten++;
      queue.write(line, (error) => {
        unwritten--;
        if (!isClosed) done(error);
      });
    },
    written: () => queue.written(),
    close() {
      if (isClosed) return;
      queue.drain(0, EXIT_WAIT_MS);
      isClosed = true;
      if (unwritten > 0) log.error('audit log closed with unread lines', { lines: unwritten });
      close();
    },
  };
}
