// A client of a Patroni lab that shares no code with the lab's probes. It writes rows of its own to
// every node, and notes each of the lab's rows that it ever sees on any node.
import { readFileSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
import pg from 'pg';

const PAUSE_MS = 100;
/** Shorter gaps between acknowledgements are neither an outage nor the end of a primary. */
const GAP_MS = 2000;

export class Witness {
  readonly #stopped = new AbortController();
  readonly #acknowledged: { id: number; port: string; atMs: number }[] = [];
  readonly #seen = new Set<number>();
  /** By port, as last read. */
  readonly #tables = new Map<string, { own: number[]; lab: number[]; isFollowing: boolean }>();
  #nextId = 0;

  constructor(serviceFile: string) {
    const text = readFileSync(serviceFile, 'utf8');
    const value = (key: string): string => new RegExp(`^${key}=(.*)`, 'm').exec(text)?.[1] ?? '';
    for (const port of value('port').split(',')) {
      const config = { host: '127.0.0.1', port: Number(port), database: 'postgres' };
      const login = { ...config, user: value('user'), password: value('password') };
      void this.#repeat(login, (client) => this.#write(client, port));
      void this.#repeat(login, (client) => this.#read(client, port));
    }
  }

  stop(): void {
    this.#stopped.abort();
  }

  /** Of the time from `fromMs`, on the clock of `performance.now()`. */
  report(fromMs: number) {
    const writes = this.#acknowledged.filter(({ atMs }) => atMs >= fromMs);
    const gaps = writes.map(({ atMs }, i) => atMs - (writes[i - 1]?.atMs ?? fromMs));
    const lastOf = new Map<string, number>();
    let twoPrimariesMs = 0;
    for (const { port, atMs } of writes) {
      const sinceMs = lastOf.get(port) ?? -Infinity;
      const hasRival = [...lastOf].some(([other, ms]) => other !== port && ms > atMs - GAP_MS / 4);
      // Each of the two counts half.
      if (hasRival && atMs - sinceMs < GAP_MS) twoPrimariesMs += (atMs - sinceMs) / 2;
      lastOf.set(port, atMs);
    }
    const port = writes.at(-1)?.port;
    const { own = [], lab = [] } = this.#tables.get(port ?? '') ?? {};
    // Later rows were written after the last read.
    const [ownMax, labMax] = [Math.max(...own), Math.max(...lab)];
    const seen = [...this.#seen].filter((id) => id <= labMax).sort((a, b) => a - b);
    return {
      unavailableMs: gaps.filter((ms) => ms > GAP_MS).reduce((sum, ms) => sum + ms, 0),
      longestStallMs: Math.max(...gaps),
      twoPrimariesMs,
      ownLost: writes.filter(({ id }) => id < ownMax && !own.includes(id)).length,
      seen,
      lost: seen.filter((id) => !lab.includes(id)),
      detached: [...this.#tables].filter(([other, one]) => other !== port && !one.isFollowing)
        .length,
    };
  }

  async #write(client: pg.Client, port: string): Promise<void> {
    const id = this.#nextId++;
    const create = this.#acknowledged.length === 0 ? 'create table if not exists w (id int);' : '';
    await client.query(`${create} insert into w values (${id})`);
    if (this.#stopped.signal.aborted) return;
    this.#acknowledged.push({ id, port, atMs: performance.now() });
  }

  async #read(client: pg.Client, port: string): Promise<void> {
    const { rows } = await client.query(`select
      array(select id from w) as own, array(select id::int from etcd_node_lab.writes) as lab,
      exists(select from pg_stat_wal_receiver where status = 'streaming') as "isFollowing"`);
    if (this.#stopped.signal.aborted) return;
    this.#tables.set(port, rows[0]);
    for (const id of rows[0].lab) this.#seen.add(id);
  }

  async #repeat(login: pg.ClientConfig, work: (client: pg.Client) => Promise<void>): Promise<void> {
    const { signal } = this.#stopped;
    // A replica refuses writes, and the lab's table does not exist at first.
    const unlessRefused = (error: pg.DatabaseError): void => {
      if (error.severity !== 'ERROR') throw error;
    };
    while (!signal.aborted) {
      const client = new pg.Client(login).on('error', () => undefined);
      try {
        await client.connect();
        for (; !signal.aborted; await setTimeout(PAUSE_MS)) await work(client).catch(unlessRefused);
      } catch {
        // The node is down.
        await setTimeout(2 * PAUSE_MS);
      } finally {
        void client.end().catch(() => undefined);
      }
    }
  }
}
