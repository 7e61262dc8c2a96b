import { expect, it } from 'vitest';
import { pem } from '../../test/support/certificates.ts';
import { DISABLED_BY } from '../../test/support/disabled-pem.ts';
import { normalizePem, readPem } from './pem.ts';

const [a = '', b = '', c = ''] = [100, 96, 98].map((size) =>
  pem('CERTIFICATE', Buffer.alloc(size, size)),
);
const read = (input: Buffer | string): string => normalizePem(input).toString();

it.each(Object.entries(DISABLED_BY))(
  'the PEM reader skips a block with %s, and reads the blocks around it',
  (_, disable) => {
    const text = disable(a) + b + disable(a) + c + disable(a);
    for (const end of ['\n', '\r\n', ' \t\n']) expect(read(text.replaceAll('\n', end))).toBe(b + c);
  },
);

it('the PEM reader skips a block after a BOM, and two that share a line', () => {
  expect(read(Buffer.from(`${a}\ufeff${b}${c}`))).toBe(a + c);
  expect(read(`${a}${b.trimEnd()}${c}`)).toBe(a);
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
