import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { SAVED_AS } from '../../test/support/saved-files.ts';
import { parseCommandLine } from './command-line.ts';
import { loadConfigText } from './file.ts';

const directory = mkdtempSync(join(tmpdir(), 'config-'));
const path = join(directory, 'etcd.yml');
afterAll(() => rmSync(directory, { recursive: true }));

function read(content: string | Buffer) {
  writeFileSync(path, content);
  return parseCommandLine(['--config-file', path], {}, loadConfigText);
}

function logged(fields: object) {
  return expect.arrayContaining([expect.objectContaining({ level: 'warn', fields })]);
}

const TLS = 'name: a\nclient-transport-security:\n  cert-file: crt\n';

it.each(Object.entries(SAVED_AS))(
  'the configuration parser reads a file saved with %s',
  (_, save) => {
    const config = { dataDir: 'données', certFile: 'crt', clientCertAuth: true };
    const text = `# comment\ndata-dir: données\n${TLS}  client-cert-auth: yes\n  trusted-ca-file: ca\n`;
    expect(read(save(text))).toMatchObject({ config });
  },
);

it.each([
  ['  client-cert-auth:true\n  trusted-ca-file: ca', 'expected "key: value"'],
  ['  client-cert-auth:true', 'expected "key: value"'],
  ['  client-cert-auth = true', 'expected "key: value"'],
  ['\tclient-cert-auth: true', 'Tabs are not allowed as indentation'],
  [' client-cert-auth: true', 'All mapping items must start at the same column'],
  ['\u00a0\u00a0client-cert-auth: true', 'no-break or invisible space (U+00A0)'],
  ['  client-cert-auth:\u00a0true', 'no-break or invisible space (U+00A0)'],
  ['  client\u2011cert-auth: true', 'a setting name cannot contain'],
  ['peer-transport-security: {client-cert-auth:true}', 'a setting name cannot contain'],
  ['  trusted-ca-file: “ca”', 'typographic quotation mark'],
  ['  trusted-ca-file: !ca', 'Unresolved tag; put the value in quotes if it is text'],
  ['  trusted-ca-file: *ca', 'unknown alias'],
  ['  trusted-ca-file: c\x01a', 'control character U+0001'],
  ['```', 'Plain value cannot start with reserved character `'],
  ['// note', 'expected "key: value"'],
  ['---\ndata-dir: d', 'a second YAML document'],
])(
  'the configuration parser refuses the content %j, and names the file, line and cause',
  (line, cause) => {
    const error = expect.stringContaining(`${path}: line 4: ${cause}`);
    expect(read(`${TLS}${line}\n`)).toMatchObject({ exitCode: 1, notes: logged({ error }) });
  },
);

it.each([
  ['line 2: invalid UTF-8; save the file as UTF-8', Buffer.from('#\nname: é\n', 'latin1')],
  ['line 1: invalid UTF-8; save the file as UTF-8', Buffer.from('fffe000023000000', 'hex')],
  ['the file is larger than the limit of 1 MiB', Buffer.alloc(2 ** 20 + 1, '#')],
])('an unreadable configuration file causes exit code 1 and the error "%s"', (cause, content) => {
  const notes = logged({ error: `${path}: ${cause}` });
  expect(read(content)).toMatchObject({ exitCode: 1, notes });
});

it.each(['e1', '.', '010', '1.10', '1e3', '0x1F', '1_000', '+1', '.inf', '12:30', '2024-01-02'])(
  'a string setting keeps the unquoted YAML value %s exactly as written',
  (text) => {
    const config = { name: text, logOutputs: [text] };
    expect(read(`name: ${text}\nlog-outputs: [${text}]\n`)).toMatchObject({ config });
  },
);

it("the configuration parser accepts etcd 3.3's single-valued log-output setting", () => {
  expect(read('log-output: stdout\n')).toMatchObject({ config: { logOutputs: ['stdout'] } });
});

it('the configuration parser follows YAML anchors and merge keys, and ignores the case of section names', () => {
  const text = `Client-Transport-Security: &tls {cert-file: a, key-file: b}
peer-transport-security: {key-file: c, <<: *tls}\n---\n`;
  const config = { certFile: 'a', keyFile: 'b', peerCertFile: 'a', peerKeyFile: 'c' };
  expect(read(text)).toMatchObject({ config });
});

it('the configuration parser warns about misspelled and repeated settings', () => {
  const result = read(`${TLS}  key-flie: key\nname: b\n`);
  const setting = 'client-transport-security.key-flie';
  expect(result).toMatchObject({
    config: { name: 'b' },
    notes: logged({ setting, path, line: 4 }),
  });
  expect(result).toMatchObject({ notes: logged({ setting: 'name', path, line: 1 }) });
});
