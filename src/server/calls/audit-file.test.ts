import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { scratch } from '../../../test/storage/rows.ts';
import { Fifo } from '../../../test/support/fifo.ts';
import { IS_POSIX } from '../../../test/support/posix.ts';
import { must } from '../../base/assert.ts';
import { createLog } from '../../log/lines.ts';
import { droppedLines } from '../../log/streams.ts';
import { openAuditFile } from './audit-file.ts';

const line = (bytes = 0): string => `${JSON.stringify({ key: 'k'.repeat(bytes) })}\n`;

function open(path: string) {
  const logged: string[] = [];
  const write = (text: string) => logged.push(text);
  const log = createLog({ level: 'warn', format: 'json', outputs: [], write });
  return { file: must(openAuditFile(path, 'm1', log), 'a path is given'), logged };
}

it('a write to a full audit log pipe completes once the reader drains the pipe', async ({
  skip,
}) => {
  skip(!IS_POSIX);
  using fifo = new Fifo();
  const { file } = open(fifo.path);
  expect(file.written()).toBeNull();
  fifo.fill();
  file.write(line());
  const written = must(file.written(), 'the pipe is full');
  expect(fifo.records()).toHaveLength(1);
  await written;
  expect(fifo.records()).toHaveLength(2);
  file.close();
});

describe('every audit log line is a complete JSON object', () => {
  const newPath = async () => join(await scratch(onTestFinished), 'audit.log');
  const recordsIn = (path: string): unknown[] =>
    fs
      .readFileSync(path, 'utf8')
      .split(/(?<=\n)/)
      .map((text) => JSON.parse(text));
  const [OPENED, NEXT] = [{ event: 'opened' }, { key: '' }];
  const fail = (): never => {
    throw new Error('ENOSPC');
  };

  /** Writes two lines to a disk with five free bytes. */
  function overflow(file: { write(line: string): void }, canTruncate = true): void {
    const { writeSync } = fs;
    const short = (fd: number, bytes: unknown) => writeSync(fd, bytes as Buffer, 0, 5);
    vi.spyOn(fs, 'writeSync').mockImplementation(fail).mockImplementationOnce(short);
    if (!canTruncate) vi.spyOn(fs, 'ftruncateSync').mockImplementation(fail);
    syncBuiltinESMExports();
    try {
      for (const bytes of [1, 2]) file.write(line(bytes));
    } finally {
      vi.restoreAllMocks();
      syncBuiltinESMExports();
    }
  }

  it('while the disk is full, and afterwards', async () => {
    const path = await newPath();
    const { file, logged } = open(path);
    const dropped = droppedLines.audit;
    overflow(file);
    expect(droppedLines.audit).toBe(dropped + 2);
    expect(logged.map((text) => JSON.parse(text))).toMatchObject([
      { msg: 'audit line could not be written', error: 'Error: ENOSPC', 'lost-lines': 1 },
    ]);
    expect(recordsIn(path)).toMatchObject([OPENED]);
    file.write(line());
    file.close();
    expect(recordsIn(path)).toMatchObject([OPENED, { event: 'lost', lines: 2 }, NEXT]);
  });

  describe.each(['a file', 'an inherited descriptor'])('in %s', (kind) => {
    it.runIf(IS_POSIX).each(['cannot be truncated', 'is emptied'])(
      'that is full and %s',
      async (what) => {
        const path = await newPath();
        const descriptor = kind === 'a file' ? null : fs.openSync(path, 'a');
        const { file } = open(descriptor === null ? path : `/dev/fd/${descriptor}`);
        const isEmptied = what === 'is emptied';
        overflow(file, isEmptied);
        if (isEmptied) fs.truncateSync(path);
        file.write(line());
        file.close();
        if (descriptor !== null) fs.closeSync(descriptor);
        const before = isEmptied ? [] : [OPENED, { key: 'k' }];
        expect(recordsIn(path)).toMatchObject([...before, { event: 'lost' }, NEXT]);
      },
    );
  });

  it.each(['{"ti', '{"time":"2024","user', '\0\0\0'])(
    'when a crash has left the partial line %j in the file',
    async (torn) => {
      const path = await newPath();
      fs.writeFileSync(path, line() + torn);
      open(path).file.close();
      expect(recordsIn(path)).toMatchObject([NEXT, OPENED, { event: 'lost', lines: 1 }]);
    },
  );

  it("when the file ends in another program's JSON without a newline", async () => {
    const path = await newPath();
    fs.writeFileSync(path, '{"note":1}');
    open(path).file.close();
    expect(recordsIn(path)).toMatchObject([{ note: 1 }, OPENED]);
  });

  it('when the reader of a pipe is replaced while half a line is written', ({ skip }) => {
    skip(!IS_POSIX);
    using fifo = new Fifo();
    const { file } = open(fifo.path);
    for (let i = 0; i < 10; i++) file.write(line(10_000));
    fifo.close(fifo.readEnd);
    file.write(line(1));
    const reader = fs.openSync(fifo.path, fs.constants.O_RDONLY | fs.constants.O_NONBLOCK);
    onTestFinished(() => fs.closeSync(reader));
    const buffer = Buffer.alloc(1 << 20);
    const read = () => buffer.toString('utf8', 0, fs.readSync(reader, buffer));
    const before = read();
    expect(before.at(-1)).not.toBe('\n');
    file.write(line());
    file.close();
    const records = (before + read())
      .trimEnd()
      .split('\n')
      .map((text) => JSON.parse(text));
    expect(records.slice(-2)).toMatchObject([{ event: 'lost' }, NEXT]);
  });
});
