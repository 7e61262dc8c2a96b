import { expect, it } from 'vitest';
import { percentDecode, percentEncode } from './status-text.ts';

it.each([
  ['caf%C3%A9 %2a', 'café *'],
  ['100%', '100%'],
  ['%zz %4', '%zz %4'],
  ['%ff', '\ufffd'],
])('decodes the grpc-message %s', (sent, text) => {
  expect(percentDecode(sent)).toBe(text);
});

it('round-trips percent encoding', () => {
  const text = 'schön ✓ 100%\n';
  expect(percentDecode(percentEncode(text))).toBe(text);
});
