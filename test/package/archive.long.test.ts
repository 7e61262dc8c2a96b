// The archive with etcd's layout. Its programs run on a host that has no Node and no shell:
// a read-only root with only the libraries that the manual lists, and a /tmp that is full and noexec.
import { spawnSync } from 'node:child_process';
import {
  existsSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  realpathSync,
  statSync,
} from 'node:fs';
import {
  chmod,
  copyFile,
  link,
  mkdir,
  mkdtemp,
  rename,
  rm,
  symlink,
  writeFile,
} from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import pinned from '../../packaging/node.json' with { type: 'json' };
import { goArch } from '../../src/base/version.ts';
import { missingStartSettings } from '../../src/platform/start-settings.ts';
import { Authority } from '../support/certificates.ts';
import { deadLinksIn } from '../support/links.ts';
import { type Address, freeAddress, freeUrl, memberFlags } from '../support/member-flags.ts';
import { LAB_MS_MAX } from '../support/patroni-lab.ts';
import { filesWith } from '../support/patroni-rules.ts';
import { Program } from '../support/program.ts';
import { run } from './installation.ts';
import { buildPackages, NOBODY, NotifyReceiver } from './staged.ts';

// The setup may have to build and compress the packages.
vi.setConfig({ hookTimeout: 600_000 });

const NAME = `etcd-v3.7.5-linux-${goArch(process.arch)}`;
const READY = 'successfully notified init daemon';
const BUILD_MS_MAX = 600_000;
/** `$1` is the root, and `$2` the directory that becomes its only writable one. */
const HOST = `set -e
root=$1 data=$2; shift 2
mount --bind "$root" "$root"
mount -o remount,bind,ro "$root"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mount --bind "$data" "$root/data"
mount -o remount,bind,noexec "$root/data"
mount -t tmpfs -o noexec,size=4k tmp "$root/tmp"
head -c 4096 /dev/zero >"$root/tmp/full"
exec chroot --userspec=${NOBODY}:${NOBODY} "$root" "$@"`;

const directory = await mkdtemp(join(tmpdir(), 'etcd-archive-'));
const root = join(directory, 'root');
const archive = join(directory, `${NAME}.tar.gz`);
const unpacked = join(directory, NAME);
let data: string;
let address: Address;

const packageWith = (...flags: string[]) =>
  run([process.execPath, 'scripts/package.mjs', `--out=${directory}`, ...flags]);

beforeAll(async () => {
  await chmod(directory, 0o755);
  await buildPackages(directory, 'archive', 'sbom');
  await run(['tar', 'xzf', archive], directory);
  for (const name of ['bin', 'data', 'dev', 'etc', 'proc', 'tmp']) {
    await mkdir(join(root, name), { recursive: true });
  }
  const listed =
    readFileSync('docs/operating/install.md', 'utf8').match(/lib[\w+]+\.so\.\d+/g) ?? [];
  for (const path of (await run(['ldd', join(unpacked, 'etcd')])).match(/\/\S+/g) ?? []) {
    const isGlibc = /^(ld-linux|lib(c|dl|m|pthread)\.so)/.test(basename(path));
    if (!isGlibc) expect(listed).toContain(basename(path));
    await mkdir(join(root, dirname(path)), { recursive: true });
    await copyFile(path, join(root, path));
  }
  // The loader needs this to find libraries outside its default directories.
  await copyFile('/etc/ld.so.cache', join(root, 'etc/ld.so.cache'));
  for (const name of ['etcd', 'etcdctl', 'etcdutl']) {
    await copyFile(join(unpacked, name), join(root, 'bin', name));
  }
}, BUILD_MS_MAX);
afterAll(() => rm(directory, { recursive: true }));

beforeEach(async () => {
  data = await mkdtemp(join(directory, 'data-'));
  await chmod(data, 0o777);
  address = await freeAddress();
});

/** `program` is a path under /bin of the host. */
function start([program = '', ...args]: readonly string[], env: NodeJS.ProcessEnv = {}): Program {
  const host = ['unshare', '--mount', 'sh', '-c', HOST, 'sh', root, data];
  const started = new Program([...host, `/bin/${program}`, ...args], { env });
  onTestFinished(() => started.close());
  return started;
}

async function outputOf(...command: string[]): Promise<string> {
  const program = start(command);
  expect(await program.end(), program.log).toEqual({ code: 0, signal: null });
  return program.output.trim();
}

async function startMember(flags: string[] = [], env = {}, program = 'etcd'): Promise<Program> {
  const own = memberFlags({ ...address, dataDir: '/data/member' });
  const member = start([program, ...own, ...flags], env);
  await member.saw(READY);
  return member;
}

const etcdctl = (...args: string[]) => outputOf('etcdctl', `--endpoints=${address.url}`, ...args);

describe('the archive', () => {
  it("has etcd's layout, one copy of Node, and the licences", () => {
    const files = ['etcd', 'etcdctl', 'etcdutl'].map((name) => statSync(join(unpacked, name)));
    for (const file of files) expect(file).toMatchObject({ nlink: 3, mode: 0o100755, uid: 0 });
    expect(readdirSync(unpacked)).toEqual(expect.arrayContaining(['Documentation', 'README.md']));
    expect(readdirSync(join(unpacked, 'Documentation/operating'))).toContain('migrating.md');
    expect(readFileSync(join(unpacked, 'LICENSE-node'), 'utf8')).toMatch(/^Node\.js is licensed/);
    const licenses = readFileSync(join(unpacked, 'licenses.txt'), 'utf8');
    expect(licenses).toContain('The LevelDB Authors');
    const sbom = readdirSync(directory).find((name) => name.endsWith('.cdx.json')) ?? '';
    const { components } = JSON.parse(readFileSync(join(directory, sbom), 'utf8'));
    const nodes = Object.values(pinned.sha256).map((content) =>
      expect.objectContaining({ version: pinned.version, hashes: [{ alg: 'SHA-256', content }] }),
    );
    expect(components.filter(({ name }: { name: string }) => name === 'node')).toEqual(nodes);
    for (const { name, version } of components) {
      if (name !== 'node') expect(licenses).toContain(`${name} ${version}\n`);
    }
  });

  it('has the whole manual, in which every link works', () => {
    expect(readdirSync(join(unpacked, 'Documentation/operating'))).toContain('recovery.md');
    expect(deadLinksIn(unpacked)).toEqual([]);
  });

  it.each([[['etcd']], [['etcdctl', 'etcd']]])('lets tar extract only %j', async (names) => {
    const flags = ['--strip=1', '--wildcards', '--no-anchored'];
    await run(['tar', 'xzf', archive, ...flags, ...names], data);
    expect(readdirSync(data).sort()).toEqual(names.toSorted());
    expect(await run([join(data, 'etcd'), '--version'])).toContain(`Node.js v${pinned.version}`);
  });

  it.each(['amd64', 'arm64'])(
    'for %s contains Node and addons built for that architecture',
    async (arch) => {
      const name = `etcd-v3.7.5-linux-${arch}`;
      await run(['tar', 'xzf', join(directory, `${name}.tar.gz`), `${name}/etcd`], data);
      const bytes = readFileSync(join(data, name, 'etcd'));
      const header = Buffer.from('\x7fELF\x02\x01\x01', 'latin1');
      const machines = [];
      for (let at = 0; at >= 0; at = bytes.indexOf(header, at + 1)) {
        // `e_version` tells a real header from other data.
        if (bytes.readUInt32LE(at + 20) === 1) machines.push(bytes.readUInt16LE(at + 18));
      }
      expect(machines).toEqual(Array(3).fill(arch === 'amd64' ? 62 : 183));
    },
  );
});

describe('the build', () => {
  it('refuses a Node binary whose checksum does not match', async () => {
    // A checkout of its own, whose cache holds something else under the pinned version.
    await run(['cp', '-r', 'scripts', 'packaging', 'package.json', data]);
    const bin = join(data, `node_modules/.cache/embedded-node/${pinned.version}-x64/bin`);
    await mkdir(bin, { recursive: true });
    await writeFile(join(bin, 'node'), 'not Node');
    const script = `(await import('./scripts/embedded-node.mjs')).embeddedNode('x64')`;
    await expect(run(['node', '--input-type=module', '-e', script], data)).rejects.toThrow(
      'not that in packaging/node.json',
    );
  });

  it('finds npm through npm_execpath if it is not on the PATH', async () => {
    const npm = realpathSync(await run(['which', 'npm']));
    const script = [process.execPath, 'scripts/package.mjs', '--only=sbom', `--out=${data}`];
    expect(await run(['env', `PATH=${data}`, `npm_execpath=${npm}`, ...script])).toContain(
      '.cdx.json',
    );
  });

  it('refuses a --node or an --arch that it cannot use', async () => {
    const own = ['--only=archive', `--arch=${process.arch}`];
    await expect(packageWith(...own, `--node=${data}`)).rejects.toThrow('--node takes a version');
    await expect(packageWith(...own, '--node=26.14.0')).rejects.toThrow('26.14.0 cannot build');
    await expect(packageWith('--arch=mips')).rejects.toThrow('--arch takes x64, arm64, not mips');
  });
});

describe('on a host without Node', () => {
  it('the executable chooses which program to run from the name of its copy or link', async () => {
    await link(join(root, 'bin/etcd'), join(root, 'bin/etcdutl-3.7'));
    await symlink('etcd', join(root, 'bin/my-etcdctl'));
    await symlink('etcdctl', join(root, 'bin/e'));
    expect(await outputOf('etcdutl-3.7', 'version')).toMatch(/^etcdutl version/);
    expect(await outputOf('my-etcdctl', 'version')).toMatch(/^etcdctl version/);
    expect(await outputOf('e', 'version')).toMatch(/^etcdctl version/);
  });

  it('a member serves TLS and checks passwords, with addons loaded from memory', async () => {
    address = { ...address, url: await freeUrl('https') };
    const authority = new Authority();
    const { cert, key } = authority.issue({ names: ['127.0.0.1'] });
    for (const [name, text] of Object.entries({ cert, key, ca: authority.cert })) {
      await writeFile(join(data, name), text);
    }
    const member = await startMember(['--cert-file=/data/cert', '--key-file=/data/key']);
    const secure = (...args: string[]) => etcdctl('--cacert=/data/ca', ...args);
    await secure('user', 'add', 'root:secret');
    await secure('auth', 'enable');
    expect(await secure('--user=root:secret', 'put', 'a', 'b')).toBe('OK');
    await expect(secure('--user=root:wrong', 'get', 'a')).rejects.toThrow('authentication failed');
    const maps = readFileSync(`/proc/${member.pid}/maps`, 'utf8');
    const code = [...maps.matchAll(/ r.xp .* (\/\S+)/g)].map(([, path = '']) => path);
    const addons = code.filter((path) => !/\/bin\/etcd$|\.so\.\d+$/.test(path));
    expect(addons).toEqual(Array(2).fill(expect.stringMatching(/^\/memfd:/)));
    expect(await member.stop()).toEqual({ code: null, signal: 'SIGTERM' });
  });

  it('a member keeps working after its executable is replaced on disk', async () => {
    await mkdir(join(root, 'bin/old'));
    await link(join(root, 'bin/etcd'), join(root, 'bin/old/etcd'));
    await mkdir(join(data, 'backups'));
    await chmod(join(data, 'backups'), 0o777);
    const flags = ['--ext-ui', '--ext-backup-dir=/data/backups', '--ext-backup-interval=1s'];
    await startMember(flags, {}, 'old/etcd');
    await writeFile(join(root, 'bin/old/new'), 'not a program', { mode: 0o755 });
    await rename(join(root, 'bin/old/new'), join(root, 'bin/old/etcd'));

    const backups = () => readdirSync(join(data, 'backups')).filter((name) => name.endsWith('.db'));
    await etcdctl('put', 'a', 'b');
    const restoredRevision = async () => {
      const newest = `/data/backups/${backups().sort().at(-1)}`;
      return JSON.parse(await outputOf('etcdutl', 'snapshot', 'status', '-wjson', newest)).revision;
    };
    await expect.poll(restoredRevision, { timeout: 30_000 }).toBe(2);
    await etcdctl('user', 'add', 'someone:secret');
    const page = await (await fetch(`${address.url}/ui/`)).text();
    const script = await fetch(`${address.url}/ui/${/main-\w+\.js/.exec(page)?.[0]}`);
    expect(script.headers.get('content-type')).toContain('javascript');
    expect(await (await fetch(`${address.url}/metrics`)).text()).toContain('has_leader 1');
  });

  it('etcdutl restores a snapshot, on which a member starts', async () => {
    const first = await startMember();
    await etcdctl('put', 'a', 'b');
    await etcdctl('snapshot', 'save', '/data/saved.db');
    await first.stop();
    await rm(join(data, 'member'), { recursive: true });
    await outputOf('etcdutl', 'snapshot', 'restore', '/data/saved.db', '--data-dir=/data/member');
    await startMember();
    expect(await etcdctl('get', 'a')).toBe('a\nb');
  });

  it('a member serves a watch over WebSocket', async () => {
    await startMember();
    const { WebSocket } = await import('ws');
    const socket = new WebSocket(`${address.url.replace('http', 'ws')}/v3/watch`);
    onTestFinished(() => socket.terminate());
    socket.on('open', () => socket.send('{"create_request":{"key":"YQ=="}}'));
    const message = await new Promise((resolve) => socket.once('message', resolve));
    expect(String(message)).toContain('"created":true');
  });

  it.each(['path', 'abstract'])(
    'the main process sends its readiness notification to a NOTIFY_SOCKET of kind %s',
    async (kind) => {
      const abstract = `@etcd-archive-${process.pid}`;
      const receiver = await NotifyReceiver.listen(
        kind === 'path' ? join(data, 'notify') : abstract,
      );
      onTestFinished(() => receiver.close());
      const env = { NOTIFY_SOCKET: kind === 'path' ? '/data/notify' : abstract };
      const { pid } = await startMember([], env);
      const isReady = ({ text }: { text: string }) => text.includes('READY=1');
      await expect.poll(() => receiver.received.find(isReady)).toMatchObject({ pid, uid: NOBODY });
      expect(readFileSync(`/proc/${pid}/comm`, 'utf8')).toBe('etcd\n');
      expect(readlinkSync(`/proc/${pid}/exe`)).toMatch(/\/bin\/etcd$/);
    },
  );

  it('a member logs the failure and keeps serving if it cannot reach NOTIFY_SOCKET', async () => {
    const flags = memberFlags({ ...address, dataDir: '/data/member' });
    await start(['etcd', ...flags], { NOTIFY_SOCKET: '/data/none' }).saw('failed to notify');
    expect(await etcdctl('put', 'a', 'b')).toBe('OK');
  });

  const OLD_SPACE = '--max-old-space-size=500';
  it.each([
    [{ NODE_OPTIONS: OLD_SPACE }, 8, '1'],
    [{ NODE_OPTIONS: `${OLD_SPACE} --max-semi-space-size=64` }, 64, '1'],
    [{ NODE_OPTIONS: OLD_SPACE, MALLOC_ARENA_MAX: '4' }, 8, '4'],
  ])(
    'a member applies the default memory settings that the environment %o does not override',
    async (env, semiSpace, arenas) => {
      const { pid } = await startMember([], env);
      const metrics = await (await fetch(`${address.url}/metrics`)).text();
      const limit = Number(/^go_gc_gomemlimit_bytes (.+)$/m.exec(metrics)?.[1]);
      // The young generation is three times the size of a semi-space.
      expect(limit / 2 ** 20).toBe(500 + 3 * semiSpace);
      const variables = readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0');
      expect(variables).toContain(`MALLOC_ARENA_MAX=${arenas}`);
    },
  );

  it('only a member without its settings starts a second time', async () => {
    const starts = async (env: NodeJS.ProcessEnv, flag: string): Promise<number | undefined> => {
      const command = ['strace', '--trace=execve', join(root, 'bin/etcd'), flag];
      const program = new Program(command, { env });
      await program.end();
      return program.log.match(/^execve\(/gm)?.length;
    };
    const all = missingStartSettings({});
    // The second start precedes the parsing of the flags.
    expect(await starts(all, '--no-such-flag')).toBe(1);
    expect(await starts({ ...all, MALLOC_ARENA_MAX: '' }, '--no-such-flag')).toBe(2);
    expect(await starts({ ...all, NODE_OPTIONS: OLD_SPACE }, '--no-such-flag')).toBe(2);
    expect(await starts({ MALLOC_ARENA_MAX: '' }, '--version')).toBe(1);
  });

  it('a member reads its configuration from an inherited descriptor', async () => {
    await writeFile(join(data, 'etcd.yml'), 'name: [');
    const script = `"$0" --config-file /dev/fd/3 3<${join(data, 'etcd.yml')}`;
    const { stderr } = spawnSync('sh', ['-c', script, join(root, 'bin/etcd')], { cwd: data });
    expect(String(stderr)).toContain('Flow sequence');
  });

  it('a member starts even if execve and memfd_create are denied', async () => {
    const refusals = ['--inject=execve:error=EPERM:when=2', '--inject=memfd_create:error=EPERM'];
    // With -D, the member itself is the child. `env` makes the first execve that strace counts.
    const strace = [
      'strace',
      '-D',
      '--trace=execve,memfd_create,mkdir,mkdirat',
      ...refusals,
      'env',
    ];
    const flags = memberFlags({ ...address, dataDir: join(data, 'member') });
    const env = { TMPDIR: data };
    const member = new Program([...strace, join(root, 'bin/etcd'), ...flags], { env });
    onTestFinished(() => member.close());
    await member.saw(READY);
    expect(member.log).toMatch(/^execve.*\(INJECTED\)$/m);
    // Node falls back on a new directory that no other user can enter.
    expect(member.log).toMatch(/^mkdir.*node-addon-\w+", 0700\)\s+= 0$/m);
  });

  it('V8 accepts the code cache, and a member also starts without it', async () => {
    const member = await startMember([], { NODE_DEBUG: 'etcd' });
    expect(member.log).toContain('dist/etcd.cjs used');
    expect(member.log).not.toMatch(/code cache of \S+ rejected/);
    await member.stop();
    const other = await startMember([], {
      NODE_DEBUG: 'etcd',
      NODE_OPTIONS: '--disallow-code-generation-from-strings',
    });
    expect(other.log).toContain('dist/etcd.cjs rejected');
  });

  it('--enable-source-maps names the source files', async () => {
    const member = await startMember([], { NODE_OPTIONS: '--enable-source-maps' });
    expect(member.log).toMatch(/"caller":"platform\/service\.ts:\d+"/);
  });

  it.each(['gateway', 'grpc-proxy'])('the %s forwards requests', async (proxy) => {
    await startMember();
    const [from, to] = [await freeUrl(), address.url].map((url) => new URL(url).host);
    await start(['etcd', proxy, 'start', `--endpoints=${to}`, `--listen-addr=${from}`]).saw(READY);
    await outputOf('etcdctl', `--endpoints=${from}`, 'put', 'a', proxy);
    expect(await etcdctl('get', 'a')).toBe(`a\n${proxy}`);
  });

  it('the dev, run, serve and go-package commands succeed', async () => {
    await writeFile(join(data, 'seed.yaml'), 'a: b');
    const get = ['--', '/bin/etcdctl', 'get', 'a'];
    expect(await outputOf('etcd', 'run', '--auth', '--seed=/data/seed.yaml', ...get)).toBe('a\nb');

    const port = `--port=${new URL(address.url).port}`;
    for (const command of [['dev'], ['serve', '--control']]) {
      const program = start(['etcd', ...command, port, '--seed=/data/seed.yaml']);
      await program.saw(address.url);
      expect(await etcdctl('get', 'a')).toBe('a\nb');
      await program.stop();
    }

    await outputOf('etcd', 'go-package', '/data/go');
    expect(existsSync(join(data, 'go/etcdtest.go'))).toBe(true);
  });
});

describe.concurrent('the Patroni lab in the archive', { timeout: LAB_MS_MAX }, () => {
  /** Runs on this machine, which has Patroni. A `node` that fails comes first on the PATH. */
  async function lab(files: Record<string, unknown>, ...args: string[]): Promise<string> {
    const cwd = await mkdtemp(join(directory, 'lab-'));
    await chmod(cwd, 0o755);
    await symlink('/bin/false', join(cwd, 'node'));
    for (const [name, content] of Object.entries(files)) {
      await writeFile(join(cwd, name), JSON.stringify(content));
    }
    const env = { PATH: `${cwd}:${process.env['PATH']}`, TMPDIR: cwd };
    const program = new Program([join(root, 'bin/etcd'), 'lab', 'patroni', ...args], { cwd, env });
    try {
      const { code } = await program.end(LAB_MS_MAX);
      expect(code, program.output + program.log).toBe(0);
      return program.output;
    } finally {
      await program.close();
    }
  }

  it('lists its built-in scenarios when run without one', async () => {
    await expect(lab({}, 'run')).rejects.toThrow('dcs-wiped');
  });

  it('starts members, and restores them with etcdutl', async () => {
    const steps = ['backup-dcs', 'restore-dcs', 'wait 1s'];
    const scenario = { lab: { nodes: 2, members: 1 }, steps, expect: ['one-primary'] };
    expect(await lab({ 'a.yml': scenario }, 'run', 'a.yml')).toContain('restored from its backup');
  });

  it('can start the helper processes of its sandbox', async () => {
    // Each node reaches etcd on its own loopback address, which takes a relay.
    const both = { 'bootstrap.dcs.synchronous_mode': true, etcd3: { host: '127.0.0.1:2379' } };
    const [a, b] = filesWith({ both });
    const flags = ['--sandbox', '--advice=false', '--only=switchover', '--wal=0'];
    await lab({ 'a.yml': a, 'b.yml': b }, 'check', 'a.yml', 'b.yml', ...flags);
  });
});
