// A real Patroni with PostgreSQL, which logs in with a password at the members of a `Network`.
import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import type { Program } from '../support/program.ts';
import { until } from '../support/until.ts';
import { run } from './installation.ts';
import { childrenOf, type Host, type Network } from './systemd-hosts.ts';

const WAIT_MS_MAX = 120_000;
const AS_POSTGRES = 'setpriv --reuid=postgres --regid=postgres --init-groups';

export class PatroniPrimary implements AsyncDisposable {
  readonly #network: Network;
  readonly #program: string;
  readonly #dir: string;
  #process: Program;

  private constructor(network: Network, program: string, dir: string) {
    this.#network = network;
    this.#program = program;
    this.#dir = dir;
    this.#process = this.#spawn();
  }

  /** Starts the only node of the scope `main`, as the etcd user `patroni`. */
  static async start(network: Network, program: string, members: readonly Host[]) {
    const dir = await mkdtemp(join(tmpdir(), 'etcd-patroni-'));
    const settings = {
      scope: 'main',
      name: 'db1',
      restapi: { listen: '127.0.0.1:8008' },
      etcd3: {
        hosts: members.map(({ ip }) => `${ip}:2379`),
        username: 'patroni',
        password: 'secret',
      },
      watchdog: { mode: 'off' },
      bootstrap: { dcs: { ttl: 30, loop_wait: 2, retry_timeout: 10 }, initdb: ['no-sync'] },
      postgresql: {
        listen: '127.0.0.1:5432',
        data_dir: join(dir, 'data'),
        bin_dir: `/usr/lib/postgresql/${(await readdir('/usr/lib/postgresql')).at(-1)}/bin`,
        parameters: {
          unix_socket_directories: '',
          fsync: 'off',
          dynamic_shared_memory_type: 'mmap',
        },
        authentication: { superuser: { username: 'postgres' }, replication: { username: 'copy' } },
      },
    };
    await writeFile(join(dir, 'patroni.yml'), JSON.stringify(settings));
    await run(['chown', '-R', 'postgres:', dir]);
    return new PatroniPrimary(network, program, dir);
  }

  /** The namespaces make PostgreSQL and its shared memory go with the process. */
  #spawn(): Program {
    return this.#network.start(`cd ${this.#dir}; ip link set lo up
      exec unshare --pid --ipc --kill-child --mount-proc sh -c '
        HOME=$PWD ${AS_POSTGRES} ${this.#program} patroni.yml &
        trap "kill $!; wait" TERM; wait'`);
  }

  /** What the current process has logged, without Python's stack traces. */
  get log(): string {
    return this.#process.log.replace(/^ .*\n/gm, '');
  }

  /** The IP address of the member that Patroni uses. */
  get memberIp(): string {
    const selected = this.log.match(/(?<=Selected new etcd server http:..)[\d.]+/g);
    return must(selected?.at(-1), 'Patroni has selected a member');
  }

  async stop(): Promise<void> {
    for (const pid of childrenOf(this.#process.pid)) process.kill(pid);
    await this.#process.end(WAIT_MS_MAX);
  }

  startAgain(): void {
    this.#process = this.#spawn();
  }

  /** Waits until Patroni has led for three more cycles, and then commits a write. */
  async takesWrites(): Promise<void> {
    const cycles = () => this.log.split('the leader with the lock').length;
    const wanted = cycles() + 3;
    await until(
      'a primary',
      () => cycles() >= wanted,
      WAIT_MS_MAX,
      () => sleep(200),
    ).catch((cause) => {
      throw new Error(`there is no primary:\n${this.log.slice(-4000)}`, { cause });
    });
    const psql = this.#network.start(
      `psql -X -h 127.0.0.1 -U postgres -c 'create table t (); drop table t'`,
    );
    const { code } = await psql.end(WAIT_MS_MAX);
    if (code !== 0) throw new Error(`the primary refused a write: ${psql.log}`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#process.close();
    await rm(this.#dir, { recursive: true, maxRetries: 5 });
  }
}
