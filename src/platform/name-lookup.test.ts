import { expect, it, vi } from 'vitest';
import { cachedNameConfig, readNameConfig, searchNames } from './name-config.ts';
import { NameLookup } from './name-lookup.ts';

function configOf(files: Record<string, string>, platform = 'linux') {
  const read = (path: string) => files[path.replace('/etc/', '')] ?? '';
  return readNameConfig({ platform, hostname: 'vm', env: {}, read });
}

/** Names that start with "dead" never get a response. */
function source(records: Record<string, string>) {
  return vi.fn(async (name: string): Promise<string[]> => {
    if (name.startsWith('dead')) await new Promise(() => undefined);
    if (records[name] === undefined) throw new Error(`ENOTFOUND ${name}`);
    return [records[name]];
  });
}

function machine(files: Record<string, string>, platform = 'linux') {
  const resolve4 = source({ 'm1.lab': '10.0.0.1' });
  const resolve6 = source({ 'm1.lab': 'fd00::1' });
  const system = source({ 'pi.local': '10.0.0.9' });
  const dns = () => ({ resolve4, resolve6, reverse: source({ '10.0.0.1': 'm1.lab' }) });
  const lookup = new NameLookup({ config: () => configOf(files, platform), dns, system });
  return { lookup, resolve4, system };
}

it('name lookup reads the hosts file first, and puts IPv4 before IPv6', async () => {
  const { lookup } = machine({ hosts: '::1 localhost\r\n127.0.0.1\tlocalhost M1.lab # m2\n' });
  expect(await lookup.addresses('localhost')).toEqual(['127.0.0.1', '::1']);
  expect(await lookup.addresses('m1.LAB.')).toEqual(['127.0.0.1']);
  expect(await lookup.names('127.0.0.1')).toEqual(['localhost', 'm1.lab']);
  await expect(lookup.addresses('m2')).rejects.toThrow('ENOTFOUND');
});

it('name lookup matches whole names and addresses in the hosts file, outside comments', () => {
  const hosts = `#10.0.0.1 db
10.0.0.2 db.lab db-1 mydb aXb # db
10.0.0.22 a.b\tDB.;db2
bad db
10.0.0.3 db db 10.0.0.2`;
  const file = configOf({ hosts }).hosts;
  expect(file.addresses('db')).toEqual(['10.0.0.22', '10.0.0.3']);
  expect(file.addresses('a.b')).toEqual(['10.0.0.22']);
  expect(['db2', '', '.', '(', 'db db'].flatMap((name) => file.addresses(name))).toEqual([]);
  expect(file.names('10.0.0.2')).toEqual(['db.lab', 'db-1', 'mydb', 'axb']);
  expect(file.names('10.0.0.1')).toEqual([]);
  expect(file.names('::1')).toEqual(['localhost']);
});

it('name lookup reads a large hosts file again only after it has changed', () => {
  const blocked = Array.from({ length: 300_000 }, (_, i) => `0.0.0.0 host-${i}.test\n`).join('');
  let [address, nowMs] = ['10.0.0.1', 0];
  const read = vi.fn((path: string) => (path === '/etc/hosts' ? `${blocked}${address} m1` : ''));
  const config = cachedNameConfig(
    () => ({ platform: 'linux', hostname: 'vm', env: {}, read }),
    (path) => (path === '/etc/hosts' ? address : ''),
    () => nowMs,
  );
  for (; nowMs < 60_000; nowMs += 1000) expect(config().hosts.addresses('m1')).toEqual([address]);
  expect(read.mock.calls.filter(([path]) => path === '/etc/hosts')).toHaveLength(1);
  address = '10.0.0.2';
  nowMs += 5001;
  expect(config().hosts.addresses('m1')).toEqual([address]);
});

it('name lookup follows the search domains and the ndots option of resolv.conf', async () => {
  const files = { 'resolv.conf': 'domain old\nsearch svc lab\noptions edns0 ndots:2\n' };
  expect(await machine(files).lookup.addresses('m1')).toEqual(['10.0.0.1', 'fd00::1']);
  expect(searchNames('a.b', configOf(files))).toEqual(['a.b.svc', 'a.b.lab', 'a.b']);
  expect(searchNames('a.b.c', configOf(files))).toEqual(['a.b.c', 'a.b.c.svc', 'a.b.c.lab']);
  expect(searchNames('a.', configOf(files))).toEqual(['a.']);
});

it.each([
  ['linux', 0],
  ['darwin', 1],
])(
  'on %s, unanswered DNS lookups occupy %i pool threads and do not block lookups of other names',
  async (os, threads) => {
    const { lookup, resolve4, system } = machine({ 'nsswitch.conf': 'hosts:  files dns\n' }, os);
    for (let attempt = 0; attempt < 50; attempt++) void lookup.addresses(`dead${attempt % 5}`);
    expect(await lookup.addresses('m1.lab')).toContain('10.0.0.1');
    expect(await lookup.names('10.0.0.1')).toEqual(['m1.lab']);
    expect(system).toHaveBeenCalledTimes(threads);
    expect(resolve4).toHaveBeenCalledTimes(6);
  },
);

it('name lookup falls back to the system resolver, and does not cache its failures', async () => {
  const { lookup, system } = machine({ 'nsswitch.conf': 'hosts: files mdns4_minimal dns\n' });
  system.mockRejectedValueOnce(new Error('EAI_AGAIN'));
  await expect(lookup.addresses('pi.local')).rejects.toThrow('EAI_AGAIN');
  expect(await lookup.addresses('pi.local')).toEqual(['10.0.0.9']);
});
