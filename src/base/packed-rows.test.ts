import { describe, expect, it } from 'vitest';
import { PackedRows } from './packed-rows.ts';
import type { Row } from './ports.ts';
import type { RowKey } from './types.ts';

const row = (key: string, value: string): Row => ({
  key: key as RowKey,
  value: Buffer.from(value),
});
const rows = [row('ka', '1'), row('kb\xff', ''), row('kc', '333')];

describe('packed rows', () => {
  it('omit the bucket prefix of a single-bucket range, and restore it', () => {
    const packed = PackedRows.of({ from: 'k', to: 'l' }, rows);
    expect(packed.bytes.toString('latin1')).toBe('a1b\xffc333');
    expect([...packed]).toEqual(rows);
    const whole = PackedRows.of({ from: 'a', to: 'l' }, rows);
    expect(whole.bytes.toString('latin1')).toBe('ka1kb\xffkc333');
    expect([...whole]).toEqual(rows);
  });

  it('can be sliced', () => {
    const part = PackedRows.of({ from: 'kb', to: 'kx' }, rows).part(1, 3);
    expect([...part]).toEqual(rows.slice(1));
    expect(part.bytes.toString('latin1', part.start, part.end)).toBe('b\xffc333');
    expect([...part.part(1, 2)]).toEqual(rows.slice(2));
  });
});
