import { expect, it } from 'vitest';
import { percentDecode, percentEncode } from './status-text.ts';

it.each([
  ['caf%C3%A9 %2a', 'café *'],
  ['100%', '100%'],
  ['%zz %4', '%zz %4'],
  ['%ff', '\ufffd'],
])('the grpc-message header %s is percent-decoded', (sent, text) => {
  expect(percentDecode(sent)).toBe(text);
});

it('a status message is unchanged by percent-encoding and decoding', () => {
  const text = 'schön ✓ 100%\n';
  expect(percentDecode(percentEncode(text))).toBe(text);
});
