import { expect, it } from 'vitest';
import { goUnquote } from './go-text.ts';

it.each([
  ['"\\u0000"', '\0'],
  ['"\\U00000000"', '\0'],
  ['"\\u00e9"', '\xc3\xa9'],
  ['"a\\tb\\x80\\101\xff\\\\c"', 'a\tb\x80A\xff\\c'],
  ['"\\ud800"', null],
  ['"\\q"', null],
  ['"\\X41"', null],
  ['"\\U0041"', null],
])("the string literal %s is unquoted or rejected as by Go's strconv.Unquote", (quoted, text) => {
  expect(goUnquote(quoted)).toBe(text);
});
