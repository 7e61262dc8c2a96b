// Each rule by which `lab patroni check` fails a result without running it holds on a real Patroni.
// The files run unedited, but for their paths, on two machines that are network namespaces.
// It needs root. PATRONI is the program, which must be of version 4.
import { execFile, execFileSync } from 'node:child_process';
import { chmodSync, mkdtempSync, readlinkSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, vi } from 'vitest';
import { postgresPrograms } from '../../src/lab/cluster/setup.ts';
import { isInstalled, LAB_MS_MAX } from '../support/patroni-lab.ts';
import {
  A,
  type Ability,
  B,
  type Change,
  DEFECT_CASES,
  filesWith,
  isUnknownSetting,
  schemaOf,
  WITH_SLOT,
  withValues,
} from '../support/patroni-rules.ts';
import { Program } from '../support/program.ts';
import { commandOf } from '../support/shipped.ts';

const { PATRONI = 'patroni' } = process.env;
const WAIT = { timeout: 90_000, interval: 200 };
const LEADS = /no action\. I am \(.*\), the (?:standby )?leader with the lock/;
const run = promisify(execFile);

type Node = 0 | 1;

class Machines implements AsyncDisposable {
  readonly #dir = mkdtempSync(join(tmpdir(), 'patroni-rules-'));
  readonly #holders = [A, B].map(() => new Program(['unshare', '--net', 'sleep', '600']));
  readonly #nodes: (Program | undefined)[] = [];
  #etcd: Program | undefined;

  async start(change: Change): Promise<void> {
    const namespaceOf = (pid: number | 'self'): string => readlinkSync(`/proc/${pid}/ns/net`);
    const isApart = ({ pid }: Program): boolean => namespaceOf(pid) !== namespaceOf('self');
    await vi.waitUntil(() => this.#holders.every(isApart), WAIT);
    const pair = `ip link add eth0 type veth peer name eth0 netns ${this.#holders[1]?.pid}`;
    await this.#run(0, 'sh', '-c', pair);
    for (const [node, settings] of filesWith(change).entries()) {
      const up = `ip addr add ${[A, B][node]}/24 dev eth0 && ip link set eth0 up && ip link set lo up`;
      await this.#run(node as Node, 'sh', '-c', up);
      const file = withValues(settings, {
        'etcd3.hosts': [2379, 2379, 2379].map((port) => `${A}:${port}`),
        'postgresql.data_dir': join(this.#dir, `data${node}`),
        'postgresql.pgpass': join(this.#dir, `pgpass${node}`),
        'postgresql.bin_dir': postgresPrograms(),
        // Otherwise it is a matter of chance whether the WAL writer has run before a crash.
        'postgresql.parameters.wal_writer_delay': '10s',
        'postgresql.parameters.unix_socket_directories': '',
        'watchdog.mode': 'off',
      });
      writeFileSync(join(this.#dir, `${node}.yml`), JSON.stringify(file));
    }
    chmodSync(this.#dir, 0o777);
    const urls = ['listen', 'advertise'].map((kind) => `--${kind}-client-urls=http://${A}:2379`);
    const etcd = [...commandOf('etcd'), ...urls];
    this.#etcd = new Program(this.#within(0, ...etcd), { cwd: this.#dir });
    await this.#etcd.saw('ready to serve client requests');
    this.launch(0);
    await this.says(0, LEADS);
  }

  launch(node: Node): void {
    const user = ['setpriv', '--reuid=postgres', '--regid=postgres', '--clear-groups'];
    const command = this.#within(node, ...user, PATRONI, `${node}.yml`);
    this.#nodes[node] = new Program(command, { cwd: this.#dir });
  }

  async stop(node: Node | 'etcd'): Promise<void> {
    if (node === 'etcd') return this.#etcd?.shutDown('SIGTERM', WAIT.timeout);
    const patroni = this.#nodes[node];
    if (patroni === undefined) return;
    // A Patroni that exits while it starts PostgreSQL leaves that running, with its output open.
    const hasEnded = async (): Promise<boolean> => {
      if (!patroni.isRunning && !patroni.hasEnded) await this.crashPostgres(node).catch(String);
      return patroni.hasEnded;
    };
    const wait = { ...WAIT, timeout: 2 * WAIT.timeout };
    await Promise.all([patroni.shutDown('SIGTERM', WAIT.timeout), vi.waitUntil(hasEnded, wait)]);
  }

  logOf(node: Node): string {
    return `${this.#nodes[node]?.log}${this.#nodes[node]?.output}`;
  }

  /** Waits for either message, and returns whether it was the good one. */
  async says(node: Node, good: RegExp, bad = good): Promise<boolean> {
    const either = new RegExp(`${good.source}|${bad.source}`);
    await vi.waitFor(() => expect(this.logOf(node)).toMatch(either), WAIT);
    return good.test(this.logOf(node));
  }

  /** Waits for this many more cycles of a leader. */
  async cycles(node: Node, count: number): Promise<void> {
    const done = (): number => this.logOf(node).split(LEADS).length;
    const wanted = done() + count;
    await vi.waitUntil(() => done() >= wanted, WAIT);
  }

  sql(node: Node, text: string): Promise<string> {
    return this.#run(node, 'psql', '-XAtq', '-h', '127.0.0.1', '-U', 'postgres', '-c', text);
  }

  async crashPostgres(node: Node): Promise<void> {
    const [pgCtl, data] = [join(postgresPrograms(), 'pg_ctl'), join(this.#dir, `data${node}`)];
    const args = ['-u', 'postgres', '--', pgCtl, 'stop', '-m', 'immediate', '-D', data];
    await run('runuser', args, { cwd: this.#dir });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([this.stop(0), this.stop(1)]);
    await Promise.all([this.#etcd, ...this.#holders].map((program) => program?.close()));
    rmSync(this.#dir, { recursive: true, force: true });
  }

  #within(node: Node, ...command: string[]): string[] {
    return ['nsenter', `--target=${this.#holders[node]?.pid}`, '--net', '--', ...command];
  }

  async #run(node: Node, ...command: string[]): Promise<string> {
    const [program = '', ...args] = this.#within(node, ...command);
    return (await run(program, args, { timeout: WAIT.timeout })).stdout.trim();
  }
}

const STREAMS = /started streaming WAL from primary/;

/** Each begins with the first node as the leader, and waits for evidence either way. */
const ABILITIES: Readonly<Record<Ability, (machines: Machines) => Promise<boolean>>> = {
  async hasSlot(machines) {
    await machines.cycles(0, 3);
    return (await machines.sql(0, 'select slot_type from pg_replication_slots')).includes(
      'logical',
    );
  },
  async keepsCommits(machines) {
    await machines.sql(0, 'set synchronous_commit = on; create table t ()');
    for (let i = 0; i < 5; i++) await machines.sql(0, 'insert into t default values');
    await machines.crashPostgres(0);
    return (await vi.waitFor(() => machines.sql(0, 'select count(*) from t'), WAIT)) === '5';
  },
  follows(machines) {
    machines.launch(1);
    const refusals = /pg_basebackup: error|initialized a new cluster|already a node named/;
    return machines.says(1, STREAMS, refusals);
  },
  async takesWrites(machines) {
    expect(await ABILITIES.follows(machines)).toBe(true);
    await machines.stop(0);
    await machines.says(1, LEADS);
    return (await machines.sql(1, 'show transaction_read_only')) === 'off';
  },
  async rewinds(machines) {
    expect(await ABILITIES.follows(machines)).toBe(true);
    await machines.stop(1);
    await machines.sql(0, 'create table diverged ()');
    await machines.stop(0);
    machines.launch(1);
    await machines.says(1, LEADS);
    machines.launch(0);
    const refusals =
      /no pg_hba.conf entry for host|highest timeline 1 of the primary is behind|"10.0.0.1", port 5432 failed/;
    if (await machines.says(0, /pg_rewind exit code=0/, refusals)) return true;
    await machines.sql(1, 'create table later ()');
    await machines.cycles(1, 10);
    const text = "select count(*) from pg_tables where tablename = 'later'";
    return (await machines.sql(0, text)) === '1';
  },
  async outlastsEtcd(machines) {
    expect(await ABILITIES.follows(machines)).toBe(true);
    await machines.says(1, /a secondary, and following a leader/);
    await machines.cycles(0, 3);
    await machines.stop('etcd');
    return machines.says(0, /leader because failsafe mode is enabled/, /demoting self because DCS/);
  },
};

const isCurrent = isInstalled && / [4-9]\./.test(String(execFileSync(PATRONI, ['--version'])));

describe.runIf(isCurrent && process.getuid?.() === 0)('Patroni', { timeout: LAB_MS_MAX }, () => {
  it('has no setting in its schema that the lab does not recognize', () => {
    const paths = schemaOf(PATRONI);
    expect(paths).toContain('tags.failover_priority');
    expect(paths.filter(isUnknownSetting)).toEqual([]);
  });

  it.concurrent.for(Object.entries(ABILITIES))(
    'has the capability %s if it is configured correctly',
    async ([name, ability]) => {
      await using machines = new Machines();
      await machines.start(name === 'hasSlot' ? { both: WITH_SLOT } : {});
      expect(await ability(machines)).toBe(true);
    },
  );

  it.concurrent.for(DEFECT_CASES)(
    'loses the capability $prevents if its configuration violates the rule $rule',
    async (defect) => {
      await using machines = new Machines();
      await machines.start(defect);
      const isAble = await ABILITIES[defect.prevents](machines);
      expect(isAble, machines.logOf(0) + machines.logOf(1)).toBe(false);
    },
  );
});
