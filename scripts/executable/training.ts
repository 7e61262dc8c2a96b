/** The training run, after which V8's code cache holds what a start and the common requests need. */

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';

const RUN_MS_MAX = 120_000;
const READY = 'successfully notified init daemon';
/** A member's exit code on SIGQUIT. */
const EXIT_QUIT = 2;

/** Returns the command that starts a program. */
type CommandOf = (program: string) => readonly string[];

/** Starts a member twice in the directory `work`, and runs the tools. Throws if any of it fails. */
export async function exercise(commandOf: CommandOf, work: string): Promise<void> {
  const [client, peer] = await freeUrls();
  const run = (program: string, ...args: string[]) => {
    const [file = '', ...before] = commandOf(program);
    // Without the builder's ETCD_ variables, proxies and NODE_OPTIONS.
    const options = { cwd: work, env: {}, timeout: RUN_MS_MAX };
    return promisify(execFile)(file, [...before, ...args], options);
  };
  const etcdctl = (...args: string[]) =>
    run('etcdctl', `--endpoints=${client}`, '--dial-timeout=1m', '--command-timeout=1m', ...args);
  const settings = [
    '# A configuration file, as a service has one.',
    "name: 'training'",
    'log-outputs: [stderr]',
    `listen-client-urls: ${client}`,
    `advertise-client-urls: ${client}`,
    `listen-peer-urls: ${peer}`,
    `initial-advertise-peer-urls: ${peer}`,
    `initial-cluster: training=${peer}`,
  ];
  writeFileSync(join(work, 'etcd.yml'), settings.join('\n'));

  for (const requests of [['put a b'], ['get a', 'endpoint health', 'snapshot save backup.db']]) {
    const member = run('etcd', '--config-file=etcd.yml');
    const exited = member.catch((error) => {
      if (error.code !== EXIT_QUIT || !member.child.killed) throw error;
    });
    try {
      const ready = new Promise<void>((resolve) => {
        let log = '';
        member.child.stderr?.on('data', (text) => {
          log += text;
          if (log.includes(READY)) resolve();
        });
      });
      await Promise.race([ready, exited]);
      for (const request of requests) await etcdctl(...request.split(' '));
    } finally {
      // After SIGTERM, a member raises the signal again, and so has no `exit` event.
      member.child.kill('SIGQUIT');
      await exited;
    }
  }
  await run('etcdutl', 'snapshot', 'status', 'backup.db');
}

async function freeUrls(): Promise<string[]> {
  const servers = [0, 1].map(() => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports.map((port) => `http://127.0.0.1:${port}`);
}
