// A command in the wrong state names the cause and the next step. Expects a fresh build.
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { etcdctl } from '../../src/cli/etcdctl/program.ts';
import { etcdutl } from '../../src/cli/etcdutl/commands.ts';
import type { Etcd } from '../../src/index.ts';
import { Authority } from '../support/certificates.ts';
import { runCommand } from '../support/command.ts';
import { startCluster, startEtcd } from '../support/kit.ts';
import { freePort } from '../support/ports.ts';
import { Program } from '../support/program.ts';

const dir = mkdtempSync(join(tmpdir(), 'wrong-state-'));
let running: Etcd;

beforeAll(async () => {
  running = await startEtcd({ dataDir: join(dir, 'running') });
  writeFileSync(join(dir, 'text'), 'not a snapshot');
});
afterAll(() => running.close());

function wordsOf(line: string): string[] {
  const { host } = new URL(String(running.clientUrls[0]));
  return line
    .replace('PEER', String(running.peerUrls[0]))
    .split(' ')
    .map((word) => word.replace('ADDRESS', host).replace('DIR', dir));
}

/** The hints of a command that must fail. */
async function hintsOf(program: typeof etcdctl, line: string): Promise<string> {
  const { code, stderr } = await runCommand(program, wordsOf(line));
  expect(code, line).toBeGreaterThan(0);
  return stderr.match(/^Hint: .*/gm)?.join('\n') ?? '';
}

describe('etcdctl', () => {
  const READS = ['get a', 'du', 'history a', 'endpoint health', 'member list'];

  it('says that it could not connect', async () => {
    const flags = `--endpoints=127.0.0.1:${await freePort()} --command-timeout=2s`;
    const lines = ['get a', 'du', 'watch a', 'defrag', 'endpoint status', 'endpoint health'];
    for (const hint of await Promise.all(
      lines.map((line) => hintsOf(etcdctl, `${line} ${flags}`)),
    )) {
      expect(hint).toMatch(/^Hint: Could not connect .*--endpoints.*$/);
    }
  });

  it('says that a member with TLS is still joining, and does not blame the flags', async () => {
    const ca = new Authority('test authority', { folder: dir });
    const { certFile, keyFile } = ca.issue();
    const [client, peer, absent] = [await freePort(), await freePort(), await freePort()];
    const member = new Program([
      process.execPath,
      'dist/etcd.js',
      ...wordsOf(`--data-dir=DIR/joining --cert-file=${certFile} --key-file=${keyFile}`),
      ...['listen', 'advertise'].map((use) => `--${use}-client-urls=https://127.0.0.1:${client}`),
      ...['listen', 'initial-advertise'].map(
        (use) => `--${use}-peer-urls=http://127.0.0.1:${peer}`,
      ),
      `--ext-join=http://127.0.0.1:${absent}`,
    ]);
    onTestFinished(async () => void (await member.stop()));
    await member.saw('connection refused');
    const flags = `--endpoints=https://127.0.0.1:${client} --cacert=${ca.certFile} --command-timeout=5s`;
    expect(await hintsOf(etcdctl, `get a ${flags}`)).toMatch(
      /protocol\)\. A member with --ext-join/,
    );
  });

  it('prints a hint about the quorum when the cluster has lost it', async () => {
    await using cluster = await startCluster(2, { time: 'manual', callLogSize: 0 });
    await cluster.crash('m2');
    await cluster.advance('5s');
    // The timeout must leave a busy machine time to connect.
    const flags = `--endpoints=${cluster.member('m1').clientUrls} --command-timeout=5s`;
    const lines = [...READS, 'put a b', 'watch a', 'lease grant 5', 'lock a'];
    for (const hint of await Promise.all(
      lines.map((line) => hintsOf(etcdctl, `${line} ${flags}`)),
    )) {
      expect(hint).toMatch(/^Hint: .*quorum.*endpoint status.*$/);
    }
    expect(await hintsOf(etcdctl, `move-leader 1 ${flags}`)).toContain('Add the leader');
  });

  it('hints at the quorum, not the connection, when a login waits for a quorum', async () => {
    await using cluster = await startCluster(2, { time: 'manual', callLogSize: 0, auth: true });
    await cluster.crash('m2');
    await cluster.advance('5s');
    const flags = `--endpoints=${cluster.member('m1').clientUrls} --user=root:x --command-timeout=2s`;
    const lines = ['put a b', 'endpoint status', 'endpoint health'];
    for (const hint of await Promise.all(
      lines.map((line) => hintsOf(etcdctl, `${line} ${flags}`)),
    )) {
      expect(hint).toMatch(/^Hint: The login .*quorum.*\/health.*$/);
    }
    expect(await hintsOf(etcdctl, `snapshot save DIR/none.db ${flags}`)).toContain('quorum');
  });

  it.each([
    ['member remove 1234', 'member list'],
    ['snapshot save DIR/missing/a.db', 'Create the directory'],
  ])('prints a hint when %s fails', async (line, hint) => {
    const flags = '--endpoints=ADDRESS --command-timeout=25s';
    expect(await hintsOf(etcdctl, `${line} ${flags}`)).toContain(hint);
  });

  it.each([
    ['member remove s1', 'bad member ID arg (CAUSE), expecting ID in Hex'],
    ['member promote s1', 'bad member ID arg (CAUSE), expecting ID in Hex'],
    ['member update s1 --peer-urls=http://a:1', 'bad member ID arg (CAUSE), expecting ID in Hex'],
    ['move-leader s1', 'CAUSE'],
  ])("%s says how to find the ID, and keeps etcd's error and exit code", async (line, error) => {
    expect(await runCommand(etcdctl, wordsOf(line))).toMatchObject({
      code: 128,
      stderr:
        'Hint: Give an ID from the first column of "etcdctl member list".\n' +
        `Error: ${error.replace('CAUSE', 'strconv.ParseUint: parsing "s1": invalid syntax')}\n`,
    });
  });

  it.each(['lease revoke s1', 'compaction s1', 'put a b --lease=s1'])(
    '%s gives no hint about members',
    async (line) => expect(await hintsOf(etcdctl, line)).toBe(''),
  );

  it('explains why a member cannot be added while another is down', async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    const leader = await cluster.leader();
    await cluster.crash(leader.name === 'm1' ? 'm2' : 'm1');
    const line = `member add m4 --peer-urls=http://127.0.0.1:1 --endpoints=${leader.clientUrls}`;
    expect(await hintsOf(etcdctl, `${line} --command-timeout=25s`)).toContain('five seconds');
  });

  it('explains a membership change that would lose the quorum', async () => {
    await using etcd = await startEtcd();
    const { members } = await etcd.client.rpc.memberList({});
    const line = `member remove ${members[0]?.id.toString(16)} --endpoints=${etcd.clientUrls}`;
    expect(await hintsOf(etcdctl, `${line} --command-timeout=25s`)).toContain('leave no quorum');
  });

  it.each([
    [{ auth: true }, '--user'],
    [{ quotaBackendBytes: 1 }, 'alarm disarm'],
  ])(
    'prints a hint when a server started with the options %j refuses a command',
    async (options, hint) => {
      await using etcd = await startEtcd(options);
      for (const command of ['put a b', 'endpoint health']) {
        const line = `${command} --endpoints=${etcd.clientUrls} --command-timeout=25s`;
        expect(await hintsOf(etcdctl, line)).toContain(hint);
      }
    },
  );

  it('refuses to save a snapshot as a directory, before it downloads one', async () => {
    const { stderr } = await runCommand(etcdctl, wordsOf('snapshot save DIR --endpoints=ADDRESS'));
    expect(stderr).toContain('is a directory; give the name of a file');
    expect(running.calls({ method: 'snapshot' })).toEqual([]);
  });
});

it.each([
  ['defrag --data-dir DIR/running', 'Stop it first'],
  ['hashkv DIR/running', 'Stop it first'],
  ['migrate --data-dir DIR/running --target-version 3.6', 'Stop it first'],
  ['migrate --to-etcd DIR/running', 'Stop it first'],
  ['defrag --data-dir DIR/missing', 'Give the data directory'],
  ['migrate --to-etcd DIR', 'Give the data directory'],
  ['salvage DIR DIR.db', 'Give the data directory'],
  ['snapshot restore DIR/text --data-dir DIR/running', 'Give a new directory'],
  ['snapshot restore DIR/text --data-dir DIR/new', 'not a complete snapshot'],
  ['snapshot status DIR/text', 'not a complete snapshot'],
])('etcdutl %s prints a hint on how to fix its error', async (line, hint) => {
  expect(await hintsOf(etcdutl, `${line} --timeout=1ms`)).toContain(hint);
});

it('etcdutl verify says what to do about damage', async () => {
  await (await startEtcd({ dataDir: join(dir, 'damaged') })).close();
  rmSync(join(dir, 'damaged/member/wal'), { recursive: true });
  expect(await hintsOf(etcdutl, 'verify DIR/damaged')).toContain('salvage');
});

const ANY = 'http://127.0.0.1:0';
const MEMBER = `--listen-peer-urls=${ANY} --advertise-client-urls=${ANY} --listen-client-urls`;
const JOINING =
  '--initial-cluster-state=existing --initial-advertise-peer-urls=http://127.0.0.1:1 ' +
  '--initial-cluster=default=http://127.0.0.1:1,other=PEER';

it.each([
  ['help', 0, /--listen-client-urls/],
  ['help dev', 0, /^ {2}etcd-node dev /m],
  ['version', 0, /^etcd Version: /],
  ['put a b', 1, /^Unknown command "put".*use etcdctl/ms],
  ['gateway start --listen-addr=ADDRESS --endpoints=127.0.0.1:1', 1, /^Hint: .*--listen-addr/m],
  [`${MEMBER}=http://ADDRESS --data-dir=DIR/second`, 1, /"hint":".*--listen-client-urls/],
  [`${MEMBER}=${ANY} --data-dir=DIR/running`, 1, /"hint":".*--data-dir/],
  [`${MEMBER}=${ANY} --data-dir=DIR/third ${JOINING}`, 1, /unequal","hint":".*--initial-cluster/],
  [
    `${MEMBER}=https://127.0.0.1:0 --data-dir=DIR/tls --cert-file=DIR/none --key-file=DIR/none`,
    1,
    /none: no such file or directory","hint":"correct/,
  ],
  ['dev --port=0 --seed=DIR/none.yml', 1, /^Hint: Correct the path.*\n.*none.yml'/],
  ['run --seed=DIR/none.db -- true', 1, /^Hint: Correct the path.*\n.*none.db'/],
])(
  'etcd-node %s prints the requested text or a hint, with the right exit code',
  async (line, code, text) => {
    const program = new Program([process.execPath, 'dist/etcd.js', ...wordsOf(line)]);
    onTestFinished(() => program.close());
    expect((await program.end()).code).toBe(code);
    expect(program.output + program.log).toMatch(text);
  },
);

it.each(['/ui', '/ui/'])('%s names the flag that turns the web UI on', async (path) => {
  const response = await fetch(`${running.clientUrls[0]}${path}`);
  expect([response.status, await response.text()]).toEqual([
    404,
    expect.stringContaining('--ext-ui'),
  ]);
});
