import { expect, it } from 'vitest';
import { terminalLine } from './terminal.ts';

const HEAD = '"ts":"2026-12-22T13:30:15.123456Z","caller":"server/kv.ts:1"';
const plain = { columns: 60 };

it('a terminal log line shows the time, the message, and as many fields as fit the width', () => {
  const line = `{"level":"info",${HEAD},"msg":"ready","name":"m1","id":12345678901234567890}\n`;
  expect(terminalLine(line, plain)).toBe('13:30:15 ready name=m1 id=12345678901234567890\n');
  const long = `{"level":"info",${HEAD},"msg":"ready","names":["${'m'.repeat(100)}"]}\n`;
  expect(terminalLine(long, plain)).toMatch(/^13:30:15 ready names=\["m+…\n$/);
  expect(terminalLine(long, plain)).toHaveLength(plain.columns + 1);
});

it('the terminal log format omits the fields if the message fills the line', () => {
  const message = 'm'.repeat(plain.columns);
  const line = `{"level":"info",${HEAD},"msg":"${message}","name":"m1"}\n`;
  expect(terminalLine(line, plain)).toBe(`13:30:15 ${message}…\n`);
});

it('the terminal log format uses a default width if the terminal reports none', () => {
  const line = `{"level":"info",${HEAD},"msg":"ready","name":"m1"}\n`;
  expect(terminalLine(line, { columns: 0 })).toBe('13:30:15 ready name=m1\n');
});

it('the terminal log format shows all fields of an error', () => {
  const reason = 'no '.repeat(50);
  const fields = `"error":"${reason}","stacktrace":"f\\n\\tg"`;
  const line = `{"level":"error",${HEAD},"msg":"failed",${fields}}\n`;
  expect(terminalLine(line, plain)).toBe(`13:30:15 error: failed error="${reason}"\n`);
});

it('the terminal log format uses colours if supported, and escapes control sequences in fields', () => {
  const line = `{"level":"warn",${HEAD},"msg":"slow","key":"\\u001b[31m\x9b31m"}\n`;
  expect(terminalLine(line, { hasColors: () => true })).toBe(
    '\x1b[2m13:30:15\x1b[0m \x1b[33mwarn: slow\x1b[0m' +
      '\x1b[2m key="\\u001b[31m\\u009b31m"\x1b[0m\n',
  );
});
