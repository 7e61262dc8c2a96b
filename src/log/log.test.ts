import { pino } from 'pino';
import { describe, expect, it } from 'vitest';
import { AssertionError } from '../base/assert.ts';
import { createLog, type LogOptions } from './lines.ts';
import { logOn, timestamp } from './log.ts';

function memoryLog(options: Partial<LogOptions> = {}) {
  const lines: string[] = [];
  const log = createLog({
    level: 'info',
    format: 'json',
    outputs: ['default'],
    write: (line) => lines.push(line),
    exit: (code) => {
      throw new Error(`exit ${code}`);
    },
    ...options,
  });
  return { log, lines };
}

describe('JSON log lines', () => {
  it('have etcd’s keys in etcd’s order', () => {
    const { log, lines } = memoryLog();
    log
      .named('raft')
      .info('became leader', { took: '1.05ms', urls: ['a', 'b'], n: 1, gone: undefined });
    const [line = ''] = lines;
    expect(line.replace(/"(\d{4}-[^"]+Z?|log\/log\.test\.ts:\d+)"/g, '"…"')).toBe(
      '{"level":"info","ts":"…","logger":"raft","caller":"…","msg":"became leader",' +
        '"took":"1.05ms","urls":["a","b"],"n":1}\n',
    );
    expect(line).toMatch(/"caller":"log\/log\.test\.ts:\d+"/);
  });

  it('stay on one line whatever characters they contain', () => {
    const { log, lines } = memoryLog();
    log.warn('a\n"b"', { error: 'x\ny', nested: { deep: [null, 1] } });
    expect(lines).toHaveLength(1);
    expect(lines[0]?.indexOf('\n')).toBe((lines[0]?.length ?? 0) - 1);
    expect(JSON.parse(lines[0] ?? '')).toMatchObject({
      msg: 'a\n"b"',
      error: 'x\ny',
      nested: { deep: [null, 1] },
    });
  });

  it('have a stack trace as the last key at the error level', () => {
    const { log, lines } = memoryLog();
    log.error('broken', { reason: 'r' });
    const record = JSON.parse(lines[0] ?? '') as { stacktrace: string };
    expect(Object.keys(record)).toEqual(['level', 'ts', 'caller', 'msg', 'reason', 'stacktrace']);
    expect(record.stacktrace).toMatch(/^.+\n\t.*log\.test\.ts:\d+/);
  });
});

describe('64-bit IDs', () => {
  it.each([
    ['json', '"id":18446744073709551615,"ids":[9007199254740993]}'],
    ['console', '{"id": 18446744073709551615, "ids": [9007199254740993]}'],
  ] as const)('are logged without loss of precision in the %s format', (format, expected) => {
    const { log, lines } = memoryLog({ format });
    log.info('x', { id: 2n ** 64n - 1n, ids: [2n ** 53n + 1n] });
    expect(lines[0]).toContain(expected);
  });
});

describe('console log lines', () => {
  it('separate their columns with tabs, and format fields as JSON with spaces', () => {
    const { log, lines } = memoryLog({ format: 'console', now: () => Date.UTC(2026, 0, 2) });
    log.info('Running: ', { args: ['etcd', '-'], n: { a: 1 } });
    log.named('raft').info('plain');
    expect(lines[0]?.split('\t').slice(1)).toEqual([
      'info',
      expect.stringMatching(/^log\/log\.test\.ts:\d+$/),
      'Running: ',
      '{"args": ["etcd", "-"], "n": {"a": 1}}\n',
    ]);
    expect(lines[1]?.split('\t').slice(1, 3)).toEqual(['info', 'raft']);
  });
});

describe('timestamps', () => {
  it('have microseconds and a zone', () => {
    expect(timestamp(Date.UTC(2026, 10, 20, 13, 51, 2, 7) + 0.0424)).toMatch(
      /^2026-11-2\dT\d\d:\d\d:02\.007042(Z|[+-]\d{4})$/,
    );
  });

  it('never decrease within a burst of log lines', () => {
    const { log, lines } = memoryLog();
    for (let i = 0; i < 50; i++) log.info('tick');
    const stamps = lines.map((line) => line.slice(23, 49));
    expect([...stamps].sort()).toEqual(stamps);
  });
});

describe('log levels', () => {
  it('below the configured level are not logged', () => {
    const { log, lines } = memoryLog({ level: 'warn' });
    log.debug('a');
    log.info('b');
    log.warn('c');
    expect(lines).toHaveLength(1);
    expect([log.enabled('info'), log.enabled('fatal')]).toEqual([false, true]);
  });

  it('panic and fatal write their line, and then throw an assertion error or exit with code 1 respectively', () => {
    const { log, lines } = memoryLog({ level: 'fatal' });
    expect(() => log.panic('p')).toThrow(AssertionError);
    expect(() => log.fatal('f')).toThrow('exit 1');
    expect(lines.map((line) => JSON.parse(line).msg)).toEqual(['f']);
  });
});

describe('sampling', () => {
  it('writes the first 100 equal messages of a second, then every 100th', () => {
    let now = 5000;
    const { log, lines } = memoryLog({ now: () => now });
    for (let i = 0; i < 350; i++) log.info('same');
    log.info('other');
    expect(lines).toHaveLength(103);
    now = 6000;
    log.info('same');
    expect(lines).toHaveLength(104);
  });

  it.each([10, 1000])('rate-limits a warning that repeats %d times a second', (rate) => {
    let now = 0;
    const { log, lines } = memoryLog({ now: () => now, level: 'info' });
    for (let i = 0; i < 62 * rate; i++) {
      now = (1000 * i) / rate;
      log.warn('same');
    }
    expect(lines).toHaveLength(100 + 12);
    now += 5000;
    log.warn('same');
    const counted = lines.reduce((sum, line) => sum + 1 + (JSON.parse(line).suppressed ?? 0), 0);
    expect(counted).toBe(62 * rate + 1);
    log.warn('other');
    expect(lines.at(-1)).toContain('other');
  });
});

describe('a logger of the embedding program', () => {
  it('receives fields and message, and controls the level', () => {
    const lines: string[] = [];
    const own = pino({ base: null, level: 'warn' }, { write: (line) => lines.push(line) });
    const log = logOn(own, { exit: () => process.exit(9) });
    expect([log.enabled('info'), log.enabled('warn'), log.enabled('panic')]).toEqual([
      false,
      true,
      true,
    ]);
    log.info('a');
    log.named('raft').warn('b', { n: 1 });
    expect(() => log.panic('c')).toThrow(AssertionError);
    expect(lines.map((line) => JSON.parse(line))).toMatchObject([
      {
        level: 40,
        logger: 'raft',
        caller: expect.stringMatching(/log\.test\.ts:\d+$/),
        n: 1,
        msg: 'b',
      },
      { level: 60, msg: 'c' },
    ]);
  });

  it('cannot throw into the code that logs', () => {
    const fail = (): never => {
      throw new Error('full');
    };
    const log = logOn({ debug: fail, info: fail, warn: fail, error: fail, fatal: fail });
    expect(() => log.info('a')).not.toThrow();
  });
});
