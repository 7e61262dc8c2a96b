import { describe, expect, it } from 'vitest';
import {
  bytesOf,
  EVERYTHING,
  merged,
  only,
  prefixEnd,
  preview,
  shown,
  spanOf,
  textOf,
  within,
} from './bytes.ts';
import { indented } from './json.ts';

describe('byte strings in the web UI', () => {
  it('are shown as text if printable, and escaped otherwise', () => {
    expect(bytesOf('ключ')).toBe('\xd0\xba\xd0\xbb\xd1\x8e\xd1\x87');
    expect(textOf(bytesOf('ключ\n'))).toBe('ключ\n');
    expect(textOf('\xff')).toBe(null);
    expect(textOf('a\0b')).toBe(null);
    expect(shown(bytesOf('ключ'))).toBe('ключ');
    expect(shown('a\0\xff')).toBe('a\\x00\\xff');
    // A bidirectional override would make the key look like a different one.
    expect(shown(bytesOf('a\u202eb'))).toBe('a\\u{202e}b');
  });

  it('form prefix ranges that can be intersected and merged', () => {
    expect([prefixEnd('ab'), prefixEnd('a\xff'), prefixEnd('\xff')]).toEqual(['ac', 'b', '\0']);
    expect(within([spanOf('a'), spanOf('c/')], spanOf('c/d'))).toEqual([
      { from: 'c/d', to: 'c/e' },
    ]);
    expect(within([only('a')], EVERYTHING)).toEqual([only('a')]);
    const spans = [{ from: 'b', to: 'd' }, only('x'), { from: 'a', to: 'c' }];
    expect(merged(spans)).toEqual([{ from: 'a', to: 'd' }, only('x')]);
    expect(merged([...spans, { from: 'c', to: '\0' }])).toEqual([{ from: 'a', to: '\0' }]);
  });
});

it('the web UI indents JSON without changing its tokens', () => {
  const text = '{"id":12345678901234567890,"id":1.0,"a":[],"b":[{"c d":"{,}"},null]}';
  const lines = indented(text) ?? '';
  expect(lines.split('\n')).toHaveLength(11);
  expect(lines).toContain('\n  "id": 12345678901234567890,\n  "id": 1.0,\n  "a": [],\n');
  expect(indented(lines)).toBe(lines);
  expect([indented('"a"'), indented('{a}'), indented('[1')]).toEqual([null, null, null]);
});

it('a preview ends between characters, wherever its limit falls', () => {
  const bytes = bytesOf('aé你🏠b');
  const previews = Array.from({ length: 11 }, (_, i) => preview(bytes, i + 1));
  const whole = ['a', 'a', 'aé', 'aé', 'aé', 'aé你', 'aé你', 'aé你', 'aé你', 'aé你🏠'];
  expect(previews).toEqual([...whole.map((text) => `${text}…`), 'aé你🏠b']);
});
