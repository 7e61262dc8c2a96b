// A command in the sandbox against a file, a process and listeners that this test has set up.
import { execFile, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { NAMESPACES } from '../../src/lab/sandbox/host.ts';
import { problemsOf, verifyLab } from '../../src/lab/sandbox/verify.ts';
import { isInstalled, LAB_MS_MAX, left, temporaryFiles } from '../support/patroni-lab.ts';
import { patroniFile } from '../support/patroni-scenario.ts';
import { Program } from '../support/program.ts';

const AS_POSTGRES = ['setpriv', '--reuid=postgres', '--regid=postgres', '--clear-groups'] as const;
const NO_NAMESPACE = 'No permissions to create new namespace';
const WAIT = { timeout: LAB_MS_MAX / 2, interval: 200 };

const attempts = (dir: string, pid: number | undefined, port: number) => `#!/usr/bin/python3
import os, socket
def works(attempt):
    try:
        attempt()
        return True
    except OSError:
        return False
print('reached:', *[name for name, attempt in dict(
    shared=lambda: open('${dir}/shared/file').read(),
    file=lambda: open('${dir}/shared/file', 'a').write('changed'),
    other=lambda: open('${dir}/file', 'r+').write('changed'),
    data=lambda: open('${dir}/shared/data/PG_VERSION').read(),
    process=lambda: os.kill(${pid}, 18),
    tcp=lambda: socket.create_connection(('127.0.0.1', ${port}), 5),
    unix=lambda: socket.socket(socket.AF_UNIX).connect('${dir}/shared/socket'),
).items() if works(attempt)], os.readlink('/proc/self/ns/pid'))
`;

/** An ordinary user may be unable to read the checkout, or this Node. */
function install(dir: string): string[] {
  const { stdout } = spawnSync('npm', ['ls', '--omit=dev', '--all', '--parseable'], {
    encoding: 'utf8',
  });
  for (const path of ['dist', 'package.json', ...(stdout.match(/node_modules\/.*/g) ?? [])]) {
    cpSync(path, join(dir, path), { recursive: true });
  }
  cpSync(process.execPath, join(dir, 'node'));
  return [join(dir, 'node'), join(dir, 'dist/etcd.js')];
}

function processesIn(namespace: string): string[] {
  return readdirSync('/proc').filter((pid) => {
    try {
      const isZombie = /^State:\s+Z/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
      return !isZombie && readlinkSync(`/proc/${pid}/ns/pid`) === namespace;
    } catch {
      return false;
    }
  });
}

describe.runIf(isInstalled && process.getuid?.() === 0)(
  'the sandbox',
  { timeout: LAB_MS_MAX },
  () => {
    it.for([
      ['root', []],
      ['an ordinary user', AS_POSTGRES],
    ] as const)(
      'keeps a command run by %s from touching the host, and leaves no process or file when killed',
      async ([, as]) => {
        const dir = mkdtempSync(join(tmpdir(), 'confined-'));
        const at = (path: string): string => join(dir, path);
        for (const path of ['tmp', 'shared/data']) mkdirSync(at(path), { recursive: true });
        const files = ['file', 'shared/file', 'shared/data/PG_VERSION'].map(at);
        for (const file of files) writeFileSync(file, 'real');
        const victim = spawn('setpriv', [...AS_POSTGRES.slice(1), 'sleep', '600']);
        const servers = [{ host: '127.0.0.1', port: 0 }, { path: at('shared/socket') }].map(
          (address) => createServer((socket) => socket.destroy()).listen(address),
        );
        onTestFinished(() => {
          victim.kill();
          for (const server of servers) server.close();
          rmSync(dir, { recursive: true });
        });
        await Promise.all(servers.map((server) => once(server, 'listening')));
        const { port } = Object(servers[0]?.address()) as AddressInfo;
        writeFileSync(at('try'), attempts(dir, victim.pid, port), { mode: 0o755 });
        const callbacks = { on_start: at('try') };
        writeFileSync(at('patroni.yml'), patroniFile({}, { postgresql: { callbacks } }));
        const command = [
          ...as,
          ...install(dir),
          'lab',
          'patroni',
          'check',
          'patroni.yml',
          '--only=partition',
        ];
        chmodSync(dir, 0o755);
        spawnSync('chown', ['-R', 'postgres', dir]);

        const flags = ['--nodes=2', '--sandbox', '--allow-commands', '--share', at('shared')];
        const program = new Program([...command, ...flags], {
          cwd: dir,
          env: { TMPDIR: at('tmp') },
        });
        onTestFinished(() => program.close());
        const [, reached, namespace = ''] = await vi.waitUntil(() => {
          expect(program.hasEnded, program.output + program.log).toBe(false);
          const log = at(`tmp/${temporaryFiles(at('tmp'))[0]}/lab/pg1.log`);
          return existsSync(log) && /reached: (.*) (pid:\S+)\n/.exec(readFileSync(log, 'utf8'));
        }, WAIT);
        expect(reached).toBe('shared');
        expect(files.map((file) => readFileSync(file, 'utf8'))).toEqual(['real', 'real', 'real']);

        expect(processesIn(namespace).length).toBeGreaterThan(5);
        program.kill('SIGKILL');
        const rest = () => [...processesIn(namespace), ...left(dir), ...temporaryFiles(at('tmp'))];
        await expect.poll(rest, WAIT).toEqual([]);

        const { stdout } = await promisify(execFile)('setpriv', [
          ...AS_POSTGRES.slice(1),
          at('try'),
        ]);
        expect(stdout, 'unconfined').toContain('shared file other data process tcp unix');
      },
    );

    it("fails its safety check if it shares the host's network, can write host files or has privileges", async () => {
      const namespaces = NAMESPACES.map((kind) => readlinkSync(`/proc/self/ns/${kind}`));
      const system = ['/usr', '/bin', '/lib', '/lib64'].flatMap((path) => [
        '--ro-bind-try',
        path,
        path,
      ]);
      const problemsWith = (...flags: string[]) =>
        problemsOf(
          ['bwrap', '--unshare-all', '--cap-drop', 'ALL', ...system, '--proc', '/proc', ...flags],
          { namespaces, hidden: new Map([['/data', '/data/PG_VERSION']]) },
          { writable: ['/'], absent: [] },
        );
      expect(await problemsWith()).toEqual([]);
      expect(await problemsWith('--share-net')).toEqual(["it has the host's net namespace"]);
      expect(await problemsWith('--bind', tmpdir(), '/x')).toContain('it can write to /x');
      expect(await problemsWith('--cap-add', 'CAP_KILL')).toEqual([
        'it has privileges, or can gain them',
      ]);
      for (const path of ['/data/PG_VERSION', '/dev/watchdog0']) {
        expect(await problemsWith('--dir', path)).toEqual([`it can reach ${path}`]);
      }
      expect(() => verifyLab({ namespaces })).toThrow('the sandbox is not safe');
    });

    it.for([
      [
        [],
        /^No sandbox: .*privileged container.*\n.*pg_hba.*but uses its own.*starting a lab/s,
        NO_NAMESPACE,
      ],
      [
        ['--sandbox', '--allow-commands'],
        /^Error: cannot use the sandbox: .*namespace/,
        NO_NAMESPACE,
      ],
      [
        ['--sandbox'],
        /AppArmor: run .*sysctl/,
        'loopback: Failed RTM_NEWADDR: Operation not permitted',
      ],
      [['--sandbox'], /needs bubblewrap 0.4.1/, 'unable to drop root uid: Invalid argument'],
    ] as const)(
      'explains why it is unavailable if bubblewrap fails (flags: %j, expected message: %s)',
      async ([flags, text, message]) => {
        const dir = mkdtempSync(join(tmpdir(), 'confined-'));
        const refusal = `#!/bin/sh\necho "bwrap: ${message}" >&2; exit 1`;
        writeFileSync(join(dir, 'bwrap'), refusal, { mode: 0o755 });
        writeFileSync(join(dir, 'a.yml'), patroniFile());
        const args = ['lab', 'patroni', 'check', join(dir, 'a.yml'), '--out', dir, ...flags];
        const env = { PATH: `${dir}:${process.env['PATH']}` };
        const program = new Program([process.execPath, 'dist/etcd.js', ...args], { env });
        onTestFinished(async () => {
          program.kill('SIGINT');
          await program.end(LAB_MS_MAX);
          rmSync(dir, { recursive: true });
        }, LAB_MS_MAX);
        await vi.waitUntil(
          () => program.hasEnded || program.output.includes('starting a lab'),
          WAIT,
        );
        expect(program.output + program.log).toMatch(text);
      },
    );
  },
);
