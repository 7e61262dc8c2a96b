import { expect, it } from 'vitest';
import { percentDecode, percentEncode } from './status-text.ts';

it.each([
  ['caf%C3%A9 %2a', 'café *'],
  ['100%', '100%'],
  ['%zz %4', '%zz %4'],
  ['%ff', '\ufffd'],
])('reads any text of another server: %s', (sent, text) => {
  expect(percentDecode(sent)).toBe(text);
});

it('reads what it has written', () => {
  const text = 'schön ✓ 100%\n';
  expect(percentDecode(percentEncode(text))).toBe(text);
});
