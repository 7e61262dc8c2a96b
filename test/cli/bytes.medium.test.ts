// Where a program cannot keep bytes that are not UTF-8, it refuses them. test/compat has the rest.
import { mkdir, mkdtemp, readdir, rm, symlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { type CtlInput, escaped, OUR_CTL, pairsOf, startCtl, utf8 } from '../support/ctl-bytes.ts';
import { startEtcd } from '../support/kit.ts';

const etcd = await startEtcd({ enableV2: true, bcryptCost: 4 });
const scratch = await mkdtemp(join(tmpdir(), 'ctl-bytes-'));
afterAll(() => Promise.all([etcd.close(), rm(scratch, { recursive: true })]));

function run(words: readonly string[], input?: CtlInput) {
  return startCtl([...OUR_CTL, `--endpoints=${etcd.clientUrls[0]}`, ...words], input).ended;
}

const V2 = ['ETCDCTL_API=2'];

it.each<[string, (word: string) => [string[], CtlInput?]]>([
  ['a role', (word) => [['role', 'add', word]]],
  ['a password in a flag', (word) => [['user', 'add', 'a', `--new-user-password=${word}`]]],
  ['a password on stdin', (word) => [['user', 'add', 'b', '--interactive=false'], { stdin: word }]],
  ["a program's argument", (word) => [['lock', 'name', 'true', word]]],
  ['the name of a lock that runs a program', (word) => [['lock', word, 'true']]],
  ['a v2 key', (word) => [['set', word, 'v'], { env: V2 }]],
  ['a v2 value on stdin', (word) => [['set', 'k'], { env: V2, stdin: word }]],
])('etcdctl refuses %s that is not UTF-8, and takes one that is', async (_name, command) => {
  const refused = await run(...command('caf\xe9'));
  expect(refused).toMatchObject({ out: '', err: expect.stringContaining('is not valid UTF-8') });
  expect(refused.code).not.toBe(0);
  expect(await run(...command(utf8('café\ufffd')))).toMatchObject({ code: 0, err: '' });
});

it('etcdctl refuses a path that is not UTF-8, and writes to one that is', async () => {
  const refused = await run(['snapshot', 'save', join(scratch, 'caf\xe9')]);
  expect(refused).toMatchObject({ code: 1, err: expect.stringContaining('is not valid UTF-8') });
  expect((await run(['snapshot', 'save', join(scratch, utf8('café'))])).code).toBe(0);
  expect((await readdir(scratch)).filter((name) => name.startsWith('caf'))).toEqual(['café']);
});

it('etcdctl refuses an argument whose bytes the system has lost, and takes plain text there', async () => {
  const env = ['NODE_OPTIONS=--title=other'];
  const refused = await run(['put', 'id/\x80', 'v'], { env });
  expect(refused).toMatchObject({ code: 128, err: expect.stringContaining('cannot be read here') });
  expect((await run(['put', utf8('città'), 'v'], { env })).code).toBe(0);
  expect([...(await pairsOf(etcd.client)).keys()]).toEqual([utf8('città')]);
});

it('etcdctl refuses bytes that npx has replaced, and takes text from it', async () => {
  await mkdir(join(scratch, 'node_modules/.bin'), { recursive: true });
  await symlink(process.execPath, join(scratch, 'node_modules/.bin/ctl-node'));
  const flags = ['--offline', '--no-update-notifier', `--prefix=${scratch}`, `--cache=${scratch}`];
  const ctl = ['npx', ...flags, 'ctl-node', ...OUR_CTL.slice(1)];
  const put = (key: string) =>
    startCtl([...ctl, `--endpoints=${etcd.clientUrls[0]}`, 'put', key, 'v']).ended;
  const refused = await put('npx/\x80');
  expect(refused).toMatchObject({ code: 128, err: expect.stringContaining('cannot be read here') });
  expect((await put(utf8('npx/à'))).code).toBe(0);
  const keys = [...(await pairsOf(etcd.client)).keys()];
  expect(keys.filter((key) => key.startsWith('npx/'))).toEqual([utf8('npx/à')]);
});

it('etcdctl keeps a byte order mark, and bytes between double quotes', async () => {
  const marked = utf8('\ufeffv');
  expect((await run(['set', 'k'], { env: V2, stdin: marked })).out).toBe(`${marked}\n`);
  const { out } = await run(['txn'], { stdin: '\nput "q\xff" "\x80"\nget q --prefix\n\n\n' });
  expect(out).toContain('q\xff\n\x80\n');
  const env = [`ETCDCTL_ENDPOINTS=${etcd.clientUrls[0]}`];
  const completion = await startCtl([...OUR_CTL, '__complete', 'get', 'q'], { env }).ended;
  expect(completion.out).toContain('q\xff\n');
});

it.each([
  ['bare', (bytes: string) => bytes],
  ['quoted', (bytes: string) => `"${bytes}"`],
  ['escaped', (bytes: string) => `"${escaped(bytes)}"`],
])('etcdctl txn takes a megabyte of %s bytes within a small heap', async (name, written) => {
  const value = '\xff\xc3\xa9\x80'.repeat(250_000);
  const { code, err } = await run(['txn'], {
    stdin: `\nput large/${name} ${written(value)}\n\n\n`,
    env: ['NODE_OPTIONS=--max-old-space-size=24'],
  });
  expect({ code, err }).toEqual({ code: 0, err: '' });
  expect((await pairsOf(etcd.client)).get(`large/${name}`) === value).toBe(true);
});

it('etcdctl watch -i passes non-Latin arguments to its program', async () => {
  const { revision } = await etcd.client.put('watched', 'v');
  const stdin = utf8(`watch watched --rev=${revision} -- echo 你 done\n`);
  const { out } = await run(['watch', '-i'], { stdin, until: 'done\n' });
  expect(out).toContain(utf8('你 done'));
});

describe.each<[string, (path: string) => [string[], CtlInput?]]>([
  ['etcd', (path) => [['etcd.js', `--data-dir=${path}`, '--version']]],
  ['a variable of etcd', (path) => [['etcd.js', '--version'], { env: [`ETCD_DATA_DIR=${path}`] }]],
  ['etcd run', (path) => [['etcd.js', 'run', '--', 'true', path]]],
  ['etcdutl', (path) => [['etcdutl.js', 'snapshot', 'restore', `--data-dir=${path}`, '--help']]],
  ['check-conf', (path) => [['etcdutl.js', 'check-conf'], { env: [`ETCD_DATA_DIR=${path}`] }]],
])('%s', (_name, command) => {
  function start(path: string) {
    const [[program = '', ...words], input] = command(join(scratch, path));
    return startCtl([process.execPath, join('dist', program), ...words], input).ended;
  }

  it('refuses a path that is not UTF-8, and takes one that is', async () => {
    const refused = await start('caf\xe9');
    expect(refused).toMatchObject({ out: '', err: expect.stringContaining('is not UTF-8') });
    expect(refused.code).not.toBe(0);
    expect((await start(utf8('café'))).code).toBe(0);
  });
});
