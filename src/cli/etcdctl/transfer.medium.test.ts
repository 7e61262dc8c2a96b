import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { runCommand } from '../../../test/support/command.ts';
import { parseKeyFile } from '../../config/key-file.ts';
import { type Etcd, startEtcd } from '../../index.ts';
import { seededRandom } from '../../platform/random.ts';
import { etcdctl } from './program.ts';

const directory = mkdtempSync(join(tmpdir(), 'transfer-'));
afterAll(() => rmSync(directory, { recursive: true }));

async function run(etcd: Etcd, ...words: readonly string[]) {
  const args = [...words, `--endpoints=${etcd.clientUrls[0]}`, '--command-timeout=60s'];
  const { code, stdout: out, stderr: err } = await runCommand(etcdctl, args);
  return { code, out, err };
}

function saved(text: string, format = 'json'): string {
  const path = join(directory, `keys.${format}`);
  writeFileSync(path, text);
  return path;
}

async function contentOf(etcd: Etcd): Promise<string[][]> {
  const content: string[][] = [];
  for await (const { keyBytes, bytes } of etcd.client.range({ prefix: '' })) {
    content.push([keyBytes, bytes].map((data) => Buffer.from(data).toString('base64')));
  }
  return content;
}

const FRAGMENTS = [
  ...'"\\\n\r\t\0 #:{}?é😀\u007f\u0085\u00a0\u2028\ufeff\ufffd\uffff',
  ...['010', '1.10', 'null', '<<', '---', '__proto__', 'base64', 'long'.repeat(300)],
];

function randomData(seed: number): (fragmentsMin: number) => Buffer {
  const { below } = seededRandom(seed);
  const fragment = (): Buffer =>
    below(8) === 0 ? Buffer.of(below(256)) : Buffer.from(FRAGMENTS[below(FRAGMENTS.length)] ?? '');
  return (fragmentsMin) => Buffer.concat(Array.from({ length: fragmentsMin + below(4) }, fragment));
}

describe.each(['json', 'yaml'])('an export and import in %s format', (format) => {
  it.each([1, 2, 3])('reproduces a store of random keys and values (seed %i)', async (seed) => {
    await using source = await startEtcd();
    await using target = await startEtcd();
    const data = randomData(seed);
    await Promise.all(Array.from({ length: 150 }, () => source.client.put(data(1), data(0))));
    // These two keys are exported under the same name.
    await source.client.put(Buffer.of(255), 'binary');
    await source.client.put('base64:/w==', 'text');
    const { out } = await run(source, 'export', '--format', format);
    expect(await run(target, 'import', saved(out, format))).toMatchObject({ code: 0, err: '' });
    expect(await contentOf(target)).toEqual(await contentOf(source));
    await using seeded = await startEtcd({ seed: saved(out, format) });
    expect(await contentOf(seeded)).toEqual(await contentOf(source));
    // A comment sends the file through the YAML library instead of the fast path.
    const parse = (text: string) => parseKeyFile({ name: 'keys', text });
    expect(parse(`# comment\n${out}`)).toEqual(parse(out));
  });
});

it('export refuses a second prefix instead of leaving its keys out', async () => {
  await using etcd = await startEtcd();
  const refusal = { code: 128, out: '', err: 'Error: export takes one prefix\n' };
  expect(await run(etcd, 'export', 'a', 'b')).toEqual(refusal);
});

function valuesOf(count: number, bytes: number): Record<string, string> {
  return Object.fromEntries(Array.from({ length: count }, (_, i) => [`k${i}`, 'x'.repeat(bytes)]));
}

it.each([
  [{}, { ...valuesOf(150, 20_000), largest: 'x'.repeat(1_572_830) }],
  [{ maxTxnOps: 10, maxRequestBytes: 3000 }, valuesOf(50, 1000)],
])(
  'import splits its keys into transactions that fit a server with the options %j',
  async (options, values) => {
    await using etcd = await startEtcd(options);
    expect(await run(etcd, 'import', saved(JSON.stringify(values)))).toMatchObject({ code: 0 });
    expect(await etcd.dump()).toEqual(values);
  },
);

it.each([
  ['the value of last must be text', 3, 1],
  ['0 of 201 keys were written, stopping at key last, whose 1600004 bytes', 1, 'x'.repeat(1.6e6)],
])('import of an invalid file writes no key and reports "%s"', async (message, code, last) => {
  await using etcd = await startEtcd();
  const result = await run(etcd, 'import', saved(JSON.stringify({ ...valuesOf(200, 1), last })));
  expect(result).toMatchObject({ code, err: expect.stringContaining(message) });
  expect(await etcd.dump()).toEqual({});
});

it('import reports how many keys were written when the quota runs out', async () => {
  await using etcd = await startEtcd({ quotaBackendBytes: 400_000 });
  const { code, err } = await run(etcd, 'import', saved(JSON.stringify(valuesOf(600, 1000))));
  expect(code).toBe(1);
  expect(err).toContain('import incomplete: 256 of 600 keys were written');
  expect(err).toContain('database space exceeded');
  expect(await contentOf(etcd)).toHaveLength(256);
});
