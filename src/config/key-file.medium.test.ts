import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { SAVED_AS } from '../../test/support/saved-files.ts';
import { KEY_FILE_BYTES_MAX, pairsOfObject, readKeyFile } from './key-file.ts';

const directory = mkdtempSync(join(tmpdir(), 'key-file-'));
const path = join(directory, 'keys');
afterAll(() => rmSync(directory, { recursive: true }));

function read(content: string | Buffer) {
  writeFileSync(path, content);
  return readKeyFile(path);
}

/** Makes a file so large that `JSON.parse` reads it, if it has the form of an export. */
const PADDING = '\n'.repeat(70_000);

it.each(Object.entries(SAVED_AS))('a large key file can be saved with %s', (_, save) => {
  const pairs = Object.entries({ é: 'a", "b": "c', bytes: Buffer.of(255) });
  const lines = ['"é": "a\\", \\"b\\": \\"c"', '"bytes": {"base64":"/w=="}'];
  expect(read(save(lines.join('\n') + PADDING))).toEqual(pairs);
  expect(read(save(`{\n${lines.join(',\n')}\n}${PADDING}`))).toEqual(pairs);
});

it.each([
  ['"b": 1.10', 'line 2: the value of b must be text'],
  ['"b": ["c"]', 'line 2: a value must be text, not a mapping or list'],
  ['"\\u0061": "2"', 'line 2: the key a appears twice'],
  ['"b": {"base64": "AA==", "base64": "AQ=="}', 'line 2: a field appears twice'],
  ['"b": "2" "c": "3"', 'line 2: expected "key": "value"'],
  ['"b" "c": "3"', 'line 1: expected "key": "value"'],
  ['"b": {"base64": "AA=="', 'line 2: expected "key": "value"'],
])('a large JSON key file is refused for the entry %s', (entry, cause) => {
  expect(() => read(`{"a": "1",\n${entry}}${PADDING}`)).toThrow(`${path}: ${cause}`);
});

it.each(['"', '\\'])('a key file can have a value of millions of %s characters', (character) => {
  const value = character.repeat(8_000_000);
  expect(read(JSON.stringify({ a: value }))[0]?.[1] === value).toBe(true);
});

it('a large exported YAML file is refused for a duplicate key', () => {
  expect(() => read(`"a": "1"\n? "a"\n: "2"${PADDING}`)).toThrow('line 2: the key a appears twice');
});

it('a key file can contain the replacement character, but no invalid UTF-16', () => {
  expect(read('a: \ufffd')).toEqual([['a', '\ufffd']]);
  expect(() => read(Buffer.from('\ufeffa: \ud800', 'utf16le'))).toThrow('save the file as UTF-8');
  expect(() => read(Buffer.from('a: b', 'utf16le'))).toThrow('save the file as UTF-8');
});

it.each(Object.entries(SAVED_AS))('the key file parser reads a file saved with %s', (_, save) => {
  const pairs = Object.entries({ é: 'a\u00a0b', bytes: Buffer.of(255) });
  expect(read(save('é: a\u00a0b\nbytes:\n  base64: /w==\n'))).toEqual(pairs);
  expect(read(save('{\n\t"é": "a\u00a0b",\n\t"bytes": {"base64": "/w=="}\n}\n'))).toEqual(pairs);
});

it('the key file parser keeps the spelling and order of keys', () => {
  const keys = ['010', '10', '2', '1.10', '1e3', '0x1F', 'True', 'null', '~', '<<', '__proto__'];
  const pairs = keys.map((key) => [key, 'v']);
  expect(read(keys.map((key) => `${key}: v\n`).join(''))).toEqual(pairs);
  const json = `{${keys.map((key) => `"${key}": "v"`).join()}}`;
  for (const text of [json, json + PADDING]) expect(read(text)).toEqual(pairs);
});

it.each([
  ['"b": 1.10', 'the value of b must be text'],
  ['"b": null', 'the value of b must be text'],
  ['"b": {"key": "c", "value": "d"}', 'the value of b must be text'],
  ['"b": {"base64": "AA==", "c": "d"}', 'the value of b must be text'],
  ['"b": {"base64": "not base64!"}', 'the value of b is not valid base64'],
  ['"b": {"base64": "AA==AA=="}', 'the value of b is not valid base64'],
  ['"b": {"base64": "AAAAA"}', 'the value of b is not valid base64'],
  ['"b": {"base64": "hello world"}', 'the value of b is not valid base64'],
  ['"b": {"base64": "iVBOw=="}', 'the value of b is not valid base64'],
  ['"b": {"base64": 1234}', 'the value of b must be text: put it in quotes'],
  ['"b": {"c": "d"}', 'the value of b must be text, not a mapping or list: use flat keys'],
  ['"b": ["c"]', 'the value of b must be text, not a mapping or list'],
  ['"b": "\\ud800"', 'the value of b contains an unpaired UTF-16 surrogate'],
  ['"b": {"value": "c"}', 'the value of b must be text, not a mapping'],
  ['"b": {"value": "c", "lease": "d"}', 'the lease of b needs a ttl'],
  ['"b": {"value": "c", "ttl": 0}', 'the lease of b needs a ttl'],
  ['"b": {"value": "c", "ttl": 1.5}', 'the lease of b needs a ttl'],
  ['"b": {"value": "c", "ttl": 9000000001}', 'the lease of b needs a ttl'],
  ['"b": {"value": "c", "ttl": 5, "lease": 1}', 'the lease of b must be named by text'],
  ['"a": "2"', 'the key a appears twice'],
  ['"b": {"key": {"base64": "YQ=="}, "value": "2"}', 'the key b appears twice'],
  ['"": "2"', 'a key must not be empty'],
  ['“b”: “2”', 'typographic quotation mark'],
  ['\u00a0"b": "2"', 'no-break or invisible space'],
])('the key file parser refuses the invalid entry %s, and says why', (entry, cause) => {
  expect(() => read(`"a": "1"\n${entry}\n`)).toThrow(`${path}: line 2: ${cause}`);
  expect(() => read(`{"a": "1",\n${entry}}`)).toThrow(`${path}: line 2: ${cause}`);
});

it.each(['+/8=', '+/8', '-_8', '+/\\n8='])(
  'the key file parser decodes the base64 variant %s',
  (text) => {
    expect(read(`{"a": {"base64": "${text}"}}`)).toEqual([['a', Buffer.of(251, 255)]]);
  },
);

it('the key file parser refuses a JavaScript comment, a legacy encoding and every truncation of a JSON file', () => {
  expect(() => read('{\n// note\n"a": "1"}')).toThrow('line 2: an unquoted key');
  expect(() => read(Buffer.from('a: é', 'latin1'))).toThrow('line 1: invalid UTF-8');
  const text = '{"a": "1\\n", "b": {"base64": "AA=="}}';
  for (let end = 0; end < text.length; end++) expect(() => read(text.slice(0, end))).toThrow(path);
});

it('a key file that exceeds the size limits is refused before it is parsed', () => {
  expect(() => read('a: b\n'.repeat(500_001))).toThrow('the limit of 16 MiB or 500000 lines');
  truncateSync(path, KEY_FILE_BYTES_MAX + 1);
  expect(() => readKeyFile(path)).toThrow('larger than the limit of 500 MiB');
});

it.each([
  ['a JSON array', `{"a":[${'1,'.repeat(500_000)}1]}`, 'a value must be text'],
  ['JSON records', `{"a":[${'{"b":1},'.repeat(130_000)}1]}`, 'a value must be text'],
  ['a YAML list', `a: [${'b,'.repeat(500_000)}]`, 'too many list items'],
  ['a YAML set', `{${'b,'.repeat(500_000)}}`, 'too many list items'],
  ['brackets', ']'.repeat(1_000_000), 'too many list items'],
  ['a YAML mapping', `{${'b: ,'.repeat(1_000_001)}}`, 'YAML is limited to 1000000 keys'],
])('a key file of one long line with %s is refused before it is parsed', (_, text, cause) => {
  expect(() => read(text)).toThrow(`line 1: ${cause}`);
});

it('the key file parser reads many keys from one line of YAML', () => {
  const entries = Array.from({ length: 20_000 }, (_, i) => `'k${i}': 'v'`);
  expect(read(`{${entries.join(', ')}}`)).toHaveLength(entries.length);
});

it('a seed object is decoded and validated by the same rules as a key file', () => {
  expect(pairsOfObject({ a: { base64: '/w' } }, 'seed')).toEqual([['a', Buffer.of(255)]]);
  expect(() => pairsOfObject({ a: 1 }, 'seed')).toThrow('seed: the value of a must be text');
  expect(() => pairsOfObject(new Map([['a', '1']]), 'seed')).toThrow('must be a plain object');
});

it('keys that share a lease must agree on its TTL', () => {
  const entry = (ttl: number) => ({ value: '', ttl, lease: 'x' });
  expect(() => pairsOfObject({ a: entry(5), b: entry(6) }, 'seed')).toThrow('has the ttl 5');
});
