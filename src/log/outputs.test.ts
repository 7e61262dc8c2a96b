import { lstatSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { Fifo } from '../../test/support/fifo.ts';
import { IS_POSIX } from '../../test/support/posix.ts';
import { createLog } from './lines.ts';
import { journalEntry } from './outputs.ts';

it('a systemd journal entry length-prefixes a message that contains a newline', () => {
  const entry = journalEntry('{"msg":"é"}\n', 'warn', 'server/kv.ts:12');
  const length = Buffer.from([13, 0, 0, 0, 0, 0, 0, 0]);
  expect(entry).toEqual(
    Buffer.concat([
      Buffer.from('PRIORITY=4\nMESSAGE\n'),
      length,
      Buffer.from('{"msg":"é"}\n\nPACKAGE=server\nSYSLOG_IDENTIFIER=etcd\n'),
    ]),
  );
});

it.each([
  ['debug', 7],
  ['info', 6],
  ['warn', 4],
  ['error', 3],
  ['panic', 2],
  ['fatal', 2],
] as const)('the log level %s maps to the systemd journal priority %i', (level, priority) => {
  expect(journalEntry('x\n', level, 'a.ts:1').toString()).toMatch(`PRIORITY=${priority}\n`);
});

describe('log outputs', () => {
  it('receive a line before the log call returns, and only once if a file is listed twice', () => {
    const dir = mkdtempSync(join(tmpdir(), 'log-'));
    const path = join(dir, 'a.log');
    const log = createLog({ level: 'info', format: 'json', outputs: [path, path] });
    log.info('one');
    expect(readFileSync(path, 'utf8').split('\n')).toHaveLength(2);
    rmSync(dir, { recursive: true });
  });

  it('drop lines beyond a limit while the reader stalls, and count them afterwards', async ({
    skip,
  }) => {
    skip(!IS_POSIX);
    using fifo = new Fifo();
    const rotation = { maxSize: 1, maxAge: 0, maxBackups: 0, localTime: false, compress: false };
    const exit = () => undefined as never;
    const log = createLog({ level: 'info', format: 'json', outputs: [fifo.path], rotation, exit });
    const messages = Array.from({ length: 100 }, (_, i) => `line ${i}`);
    for (const message of messages) log.info(message, { text: 'x'.repeat(70_000) });
    log.fatal('last words');
    await expect.poll(() => fifo.read().slice(-5000), { interval: 1 }).toContain('dropped log');
    const records = fifo.records();
    const kept = records.length - 2;
    expect(kept).toBeLessThan(100);
    expect(records).toMatchObject([
      ...messages.slice(0, kept).map((msg) => ({ msg })),
      { msg: 'last words' },
      { msg: expect.stringContaining('dropped log lines'), output: fifo.path, lines: 100 - kept },
    ]);
    log.info('later');
    expect(fifo.records().at(-1)).toMatchObject({ msg: 'later' });
    expect(lstatSync(fifo.path).isFIFO()).toBe(true);
  });

  it('are all silenced if one of them is /dev/null', () => {
    const dir = mkdtempSync(join(tmpdir(), 'log-'));
    const path = join(dir, 'b.log');
    createLog({ level: 'info', format: 'json', outputs: [path, '/dev/null'] }).info('x');
    expect(() => readFileSync(path)).toThrow('ENOENT');
    rmSync(dir, { recursive: true });
  });

  it('throw an error if a file cannot be opened', () => {
    const outputs = ['/nonexistent/dir/x.log'];
    expect(() => createLog({ level: 'info', format: 'json', outputs })).toThrow(
      'open sink "/nonexistent/dir/x.log": open /nonexistent/dir/x.log: no such file or directory',
    );
  });

  it('accept file URLs and reject other schemes', () => {
    const dir = mkdtempSync(join(tmpdir(), 'log-'));
    const path = join(dir, 'c.log');
    createLog({ level: 'info', format: 'json', outputs: [`file://${path}`] }).info('x');
    expect(readFileSync(path, 'utf8')).toContain('"msg":"x"');
    const open = () =>
      createLog({ level: 'info', format: 'json', outputs: ['http://a/b', path, 'x:y'] });
    expect(open).toThrow(
      'open sink "http://a/b": no sink found for scheme "http"; ' +
        'open sink "x:y": no sink found for scheme "x"',
    );
    rmSync(dir, { recursive: true });
  });
});
