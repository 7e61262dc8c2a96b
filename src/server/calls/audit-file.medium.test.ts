import { lstatSync, symlinkSync } from 'node:fs';
import { expect, it } from 'vitest';
import { Fifo } from '../../../test/support/fifo.ts';
import { IS_POSIX } from '../../../test/support/posix.ts';
import { must } from '../../base/assert.ts';
import { limits } from '../../base/limits.ts';
import { createLog } from '../../log/lines.ts';
import { droppedLines } from '../../log/streams.ts';
import { openAuditFile } from './audit-file.ts';

const OFTEN = { interval: 1 };
const line = (bytes = 0): string => `${JSON.stringify({ key: 'k'.repeat(bytes) })}\n`;

function open(path: string) {
  const logged: string[] = [];
  const write = (text: string) => logged.push(text);
  const log = createLog({ level: 'error', format: 'json', outputs: [], write });
  return { file: must(openAuditFile(path, 'm1', log), 'a path is given'), logged };
}

it('the audit log is not rotated at its size limit if its path is a symlink to a pipe', ({
  skip,
}) => {
  skip(!IS_POSIX);
  using fifo = new Fifo();
  const link = `${fifo.path}.log`;
  symlinkSync(fifo.path, link);
  const { file, logged } = open(link);
  // The reader skips zeros.
  const zeros = '\0'.repeat(32 * 1024);
  for (let i = 0; i <= limits.auditFileMibMax * 32; i++) {
    file.write(zeros);
    fifo.read();
  }
  file.write(line());
  file.close();
  expect(fifo.records()).toMatchObject([{ event: 'opened' }, { key: '' }]);
  expect(lstatSync(link).isSymbolicLink()).toBe(true);
  expect(logged).toEqual([]);
});

it('the audit log drops lines if the reader of its pipe stalls, and later records how many it dropped', async ({
  skip,
}) => {
  skip(!IS_POSIX);
  using fifo = new Fifo();
  const { file, logged } = open(fifo.path);
  const droppedBefore = droppedLines.audit;
  for (let i = 0; i < 100; i++) file.write(line(60_000));
  await file.written();
  expect(file.written()).toBeNull();
  const lost = droppedLines.audit - droppedBefore;
  expect(lost).toBeGreaterThan(0);
  expect(logged.filter((text) => text.includes('could not be written'))).toHaveLength(1);
  await expect.poll(() => fifo.records().length, OFTEN).toBe(1 + 100 - lost);
  file.write(line());
  expect(fifo.records().slice(-2)).toMatchObject([{ event: 'lost', lines: lost }, { key: '' }]);
  file.close();
});

it('the server log reports audit lines lost to a closed pipe, or still unwritten when the audit log closes', ({
  skip,
}) => {
  skip(!IS_POSIX);
  using gone = new Fifo();
  const first = open(gone.path);
  gone.close(gone.readEnd);
  first.file.write(line());
  first.file.close();
  expect(first.logged.join('')).toMatch(/audit line could not be written.*EPIPE/);

  using stalled = new Fifo();
  const second = open(stalled.path);
  stalled.fill();
  second.file.write(line());
  second.file.close();
  expect(second.logged.join('')).toContain('"audit log closed with unread lines","lines":1');
});
