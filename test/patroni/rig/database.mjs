// A Patroni node of the rig, with its watchdog and its clients.
import { execFileSync } from 'node:child_process';
import { constants, mkdirSync, openSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { Socket } from 'node:net';
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';

const AS_POSTGRES = ['setpriv', '--reuid=postgres', '--regid=postgres', '--init-groups'];
const BIN = `/usr/lib/postgresql/${readdirSync('/usr/lib/postgresql').at(-1)}/bin`;
const TIMEOUT_MS = 3000;

/** The acknowledged commits of all nodes. */
export const commits = [];
let nextId = 0;

export class Database {
  wasReset = false;
  /** The longest time that the armed watchdog had to wait for a keepalive. */
  unfedMs = 0;
  #login;

  /** Runs `settings` as they are, apart from the paths and the watchdog's driver. */
  constructor(machine, settings, patroni) {
    this.machine = machine;
    const home = resolve(settings.name);
    const device = `${home}/watchdog`;
    const { postgresql, watchdog = { mode: 'off' } } = settings;
    const paths = { data_dir: `${home}/data`, pgpass: `${home}/pgpass`, bin_dir: BIN };
    const parameters = { ...postgresql.parameters, unix_socket_directories: home };
    const file = {
      ...settings,
      postgresql: { ...postgresql, ...paths, parameters },
      watchdog: { ...watchdog, driver: 'testing', device },
    };
    mkdirSync(home);
    writeFileSync(`${home}/patroni.yml`, JSON.stringify(file));
    execFileSync('mkfifo', [device]);
    execFileSync('chown', ['-R', 'postgres', home]);
    this.#watch(device);
    const { username: user, password } = postgresql.authentication.superuser;
    this.#login = { host: machine.address, database: 'postgres', user, password };
    machine.install('patroni', [...AS_POSTGRES, patroni, `${home}/patroni.yml`]);
  }

  get log() {
    return readFileSync(`patroni-${this.machine.address}.log`, 'utf8');
  }

  /** Returns the rows of a statement on a new connection, or null after an error or `ms`. */
  query(text, ms = TIMEOUT_MS) {
    return this.#connected(ms, async (client) => (await client.query(text)).rows);
  }

  async isPrimary() {
    return (await this.query('select where not pg_is_in_recovery()'))?.length === 1;
  }

  /** Returns the ID of a new row, or null if the node did not acknowledge it in time. */
  write() {
    return this.#connected(TIMEOUT_MS, (client) => this.#insert(client));
  }

  /** Writes five rows a second whenever the node accepts them, and never cancels a commit. */
  async keepWriting(signal) {
    for (; !signal.aborted; await sleep(1000)) {
      await this.#connected(undefined, async (client) => {
        for (; !signal.aborted; await sleep(200)) await this.#insert(client);
      });
    }
  }

  async #insert(client) {
    const [id, startMs] = [nextId++, performance.now()];
    await client.query('insert into rows values ($1)', [id]);
    commits.push({ id, node: this, startMs, endMs: performance.now() });
    return { id };
  }

  async #connected(ms, work) {
    const timeouts = { connectionTimeoutMillis: TIMEOUT_MS, query_timeout: ms };
    const client = new pg.Client({ ...this.#login, ...timeouts }).on('error', () => undefined);
    try {
      await client.connect();
      return await work(client);
    } catch {
      return null;
    } finally {
      void client.end();
    }
  }

  /** Patroni's `testing` driver writes "Ctimeout=N", "1" as a keepalive, and "V" to disarm. */
  #watch(device) {
    const fd = openSync(device, constants.O_RDWR | constants.O_NONBLOCK);
    let timeoutMs = 60_000;
    let fedMs;
    let timer;
    const stop = () => {
      clearTimeout(timer);
      this.unfedMs = Math.max(this.unfedMs, fedMs === undefined ? 0 : performance.now() - fedMs);
      fedMs = undefined;
    };
    const reset = () => {
      stop();
      this.wasReset = true;
      this.machine.powerOff();
    };
    new Socket({ fd, writable: false }).setEncoding('latin1').on('data', (text) => {
      stop();
      timeoutMs = 1000 * /Ctimeout=(\d+)/.exec(text)?.[1] || timeoutMs;
      if (text.endsWith('V')) return;
      fedMs = performance.now();
      timer = setTimeout(reset, timeoutMs);
    });
  }
}
