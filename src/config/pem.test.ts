import { expect, it } from 'vitest';
import { pem } from '../../test/support/certificates.ts';
import { DISABLED_BY } from '../../test/support/disabled-pem.ts';
import { SAVED_AS } from '../../test/support/saved-files.ts';
import { normalizePem, readPem } from './pem.ts';

const [a = '', b = '', c = ''] = [100, 96, 98].map((size) =>
  pem('CERTIFICATE', Buffer.alloc(size, size)),
);
const read = (input: Buffer | string): string => normalizePem(input).toString();

it.each(Object.entries(DISABLED_BY))(
  'the PEM reader skips a block with %s, and reads the blocks around it',
  (_, disable) => {
    for (const [form, save] of Object.entries(SAVED_AS)) {
      expect(read(save(disable(a) + b + disable(a) + c + disable(a))), form).toBe(b + c);
    }
  },
);

it('the PEM reader reads blocks that lost their line breaks, up to a comment', () => {
  expect(read(`${a}${b}#${c}`.replaceAll('\n', ' '))).toBe(a + b);
  expect(read(`#${a}${b}`.replaceAll('\n', ' '))).toBe('');
});

it('the PEM reader reads concatenated files that have a BOM or lack a final newline', () => {
  expect(read(Buffer.from(`${a}\ufeff${b.trimEnd()}${c}`))).toBe(a + b + c);
});

it('the PEM reader keeps the headers of an encrypted key', () => {
  const key = a.replace('\n', '\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n');
  expect(read(`Bag Attributes: none\n${key}`)).toBe(key);
});

it('the PEM reader reports a damaged block, but not one that is commented out', () => {
  expect(readPem(`#${a}${b}`).damaged).toEqual([]);
  for (const damaged of [a.slice(0, 80), a.replace('==', '='), `x${a}`]) {
    expect(readPem(`${damaged}\n${b}`).damaged).toEqual(['CERTIFICATE']);
  }
});
