import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { runCommand } from '../../../test/support/command.ts';
import { startEtcd } from '../../../test/support/kit.ts';
import { readKeyFile } from '../../config/key-file.ts';
import type { Etcd } from '../../index.ts';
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

/** Blank lines make a file large enough for `JSON.parse`, and a comment needs the YAML parser. */
function expectBothParsersAgree(text: string): void {
  const read = (content: string) => readKeyFile(saved(content, 'yaml'));
  expect(read(text + '\n'.repeat(70_000))).toEqual(read(`# comment\n${text}`));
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
    expectBothParsersAgree(out);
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

/** Returns each key's lease as its TTL and the keys that share it, or null. */
async function leasesIn({ client }: Etcd): Promise<Record<string, string | null>> {
  const found: Record<string, string | null> = {};
  for await (const { key, lease } of client.range({ prefix: '' })) {
    const { grantedTtl, keys } = await client.rpc.leaseTimeToLive({ id: lease, keys: true });
    found[key] = lease === 0n ? null : `${grantedTtl} s, ${keys.length} keys`;
  }
  return found;
}

async function storeWithLeases(): Promise<Etcd> {
  const etcd = await startEtcd({ time: 'manual', seed: { config: 'x' } });
  const [shared, own] = [
    await etcd.client.rpc.leaseGrant({ ttl: 100 }),
    await etcd.client.rpc.leaseGrant({ ttl: 100 }),
  ];
  await etcd.client.put('a', 'x', { lease: shared.id });
  await etcd.client.put(Buffer.of(255), Buffer.of(255), { lease: shared.id });
  await etcd.client.put('lock', '', { lease: own.id });
  return etcd;
}

/** To a client, this is the same as an expiry. */
async function revokeAll({ client: { rpc } }: Etcd): Promise<void> {
  for (const { id } of (await rpc.leaseLeases({})).leases) await rpc.leaseRevoke({ id });
}

function leasesWith(ttl: number) {
  const shared = `${ttl} s, 2 keys`;
  return { a: shared, config: null, lock: `${ttl} s, 1 keys`, '\udcff': shared };
}

describe('keys with leases', () => {
  it.each(['json', 'yaml'])('keep their remaining TTL in %s, and expire', async (format) => {
    await using source = await storeWithLeases();
    await source.advance(40_000);
    const { out } = await run(source, 'export', '--format', format);
    await using imported = await startEtcd({ time: 'manual' });
    expect(await run(imported, 'import', saved(out, format))).toMatchObject({ code: 0 });
    await using seeded = await startEtcd({ time: 'manual', seed: saved(out, format) });
    await seeded.reset();
    for (const target of [imported, seeded]) {
      expect(await contentOf(target)).toEqual(await contentOf(source));
      expect(await leasesIn(target)).toEqual(leasesWith(60));
      await target.advance(62_000);
      expect(await target.dump()).toEqual({ config: 'x' });
    }
    expectBothParsersAgree(out);
  });

  it('keep their TTL in a seed from a snapshot', async () => {
    await using source = await storeWithLeases();
    const seed = join(directory, 'leases.db');
    await run(source, 'snapshot', 'save', seed);
    await using seeded = await startEtcd({ time: 'manual', seed });
    expect(await leasesIn(seeded)).toEqual(leasesWith(100));
  });

  it('get the shortest TTL if the lease expires during the export', async () => {
    await using source = await storeWithLeases();
    const held = source.hold({ method: 'leaseTimeToLive' });
    const exported = run(source, 'export', 'lock');
    await held.reached();
    await revokeAll(source);
    held.release();
    expect(JSON.parse((await exported).out)).toMatchObject({ lock: { value: '', ttl: 1 } });
  });

  it('are imported although their lease expires between two transactions', async () => {
    const entry = { value: 'x', ttl: 5, lease: 'shared' };
    const file = saved(JSON.stringify({ a: entry, b: entry }));
    await using etcd = await startEtcd({ time: 'manual', maxTxnOps: 1 });
    const held = etcd.hold({ method: 'put', key: 'b' });
    const imported = run(etcd, 'import', file);
    await held.reached();
    await revokeAll(etcd);
    held.release();
    expect(await imported).toMatchObject({ code: 0 });
    expect(await leasesIn(etcd)).toEqual({ b: '5 s, 1 keys' });
  });

  it('are transferred by the thousand', async () => {
    const entries = Array.from({ length: 3000 }, (_, i) => [
      `key${i}`,
      { value: 'x', ttl: 600, lease: String(i % 1000) },
    ]);
    await using source = await startEtcd({ time: 'manual', seed: Object.fromEntries(entries) });
    await using target = await startEtcd({ time: 'manual' });
    await run(target, 'import', saved((await run(source, 'export')).out));
    expect(Object.values(await leasesIn(target))).toEqual(Array(3000).fill('600 s, 3 keys'));
  });
});
