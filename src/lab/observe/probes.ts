/** Asks each node for its role, and writes numbered rows to every node that accepts them. */

import { randomInt } from 'node:crypto';
import { must } from '../../base/assert.ts';
import { errorMessage } from '../../base/errors.ts';
import type { BlindSpan, Role, Write } from './record.ts';
import { Connection, isOfServer, isRejection, type Login, queryOnce } from './sql.ts';
import type { Timeline } from './timeline.ts';
import { STALL_MS, WRITE_EVERY_MS } from './verdict.ts';

const TABLE = 'etcd_node_lab.writes';
const CLIENT_TABLE = 'etcd_node_lab.client_writes';
const UNDEFINED_TABLE = '42P01';
const ROLE = `select pg_is_in_recovery() as standby, pg_last_wal_receive_lsn() as received,
  exists (select from pg_stat_wal_receiver where status = 'streaming') as streaming,
  current_setting('recovery_min_apply_delay', true) <> '0' as delayed`;
/** If this process pauses for longer, the time is recorded as unobserved, not as an outage. */
const PAUSE_MS_MAX = 3000;

type Table = 'writes' | 'client_writes';

interface Probe {
  readonly node: string;
  readonly login: Login;
  /** Polls the node's role. `writer` cannot, because its commit may block on a standby. */
  readonly reader: Connection;
  readonly writer: Connection;
  role: Role;
  /** Why the role is `down` or `unknown`. */
  problem: string;
  askedMs: number | null;
  /** Whether the standby delays replay on purpose, and so may lack new rows or even the table. */
  isDelayed: boolean;
  /** The highest row ID that was read from the node. */
  newestId: number;
  /** The node's last received LSN at the previous poll, and the next row ID at that time. */
  received: { readonly lsn: string | null; readonly nextId: number };
  /**
   * The value of `nextId` at the last poll before the node's received LSN changed. It serves as a
   * timestamp: the node has received WAL since then.
   */
  receivedSinceId: number;
  lastWrite: Write | null;
  /** The timeline's last message about this node's writes. */
  said: string;
  /** The last write's error, if the probe caused it and not the node. */
  writeProblem: string | null;
  blind: BlindSpan | null;
}

export class Probes {
  readonly #timeline: Timeline;
  readonly #probes: readonly Probe[];
  /** A random ID stored in each row, so that rows from earlier starts of the lab are ignored. */
  readonly #run = randomInt(2 ** 31);
  #nextId = 1;
  #isRecording = false;
  #tickedMs = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(logins: ReadonlyMap<string, Login>, timeline: Timeline) {
    this.#timeline = timeline;
    this.#probes = [...logins].map(([node, login]) => ({
      node,
      login,
      reader: new Connection(login),
      writer: new Connection(login),
      role: 'down',
      problem: '',
      askedMs: null,
      isDelayed: false,
      newestId: 0,
      received: { lsn: null, nextId: 0 },
      receivedSinceId: 0,
      lastWrite: null,
      said: '',
      writeProblem: null,
      blind: null,
    }));
  }

  /** Starts polling the nodes' roles. Writes begin only when `record` is called. */
  start(): void {
    this.#timer = setInterval(() => this.#tick(), WRITE_EVERY_MS);
  }

  async createTable(primary: string): Promise<void> {
    // A delayed standby would hold the lock of a `truncate` for its whole delay, and block reads.
    await this.query(
      primary,
      `set synchronous_commit = local;
      create schema if not exists etcd_node_lab;
      create table if not exists ${TABLE} (run int, id int, primary key (run, id));
      create table if not exists ${CLIENT_TABLE} (run int, id int);
      delete from ${TABLE};
      delete from ${CLIENT_TABLE};
      insert into ${TABLE} values (${this.#run}, 0)`,
    );
  }

  async isReady(node: string): Promise<boolean> {
    if (this.#probeOf(node).isDelayed) return true;
    const rows = await this.query(node, `select from ${TABLE} where run = ${this.#run}`);
    return rows.length > 0;
  }

  /** Starts writing rows to the nodes and recording the results. Every node must be ready. */
  record(): void {
    this.#timeline.begin();
    this.#tickedMs = 0;
    this.#isRecording = true;
    for (const probe of this.#probes) {
      this.#timeline.record.roles.push({ atMs: 0, node: probe.node, role: probe.role });
      if (probe.askedMs !== null) probe.askedMs = 0;
    }
    this.#tick();
  }

  stop(): void {
    clearInterval(this.#timer);
    this.#isRecording = false;
    for (const { reader, writer } of this.#probes) {
      reader.close();
      writer.close();
    }
  }

  roleOf(node: string): Role {
    return this.#probeOf(node).role;
  }

  /** Describes the node's role in a sentence, with the error if it is down or unknown. */
  stateOf(node: string): string {
    const { role, problem } = this.#probeOf(node);
    return `${node} is ${role === 'primary' || role === 'replica' ? 'a ' : ''}${role}${problem}`;
  }

  nodesThatAre(role: Role): string[] {
    return this.#probes.filter((probe) => probe.role === role).map(({ node }) => node);
  }

  /** Rows from this ID on have not been sent yet. */
  get nextId(): number {
    return this.#nextId;
  }

  /**
   * Whether `node` has a row with an ID of at least `fromId` that was written to `primary`. For a
   * standby that delays replay, it is enough to have received WAL since row `fromId` was sent.
   */
  hasRowOf(node: string, primary: string, fromId: number): boolean {
    const { newestId, isDelayed, receivedSinceId } = this.#probeOf(node);
    if (isDelayed) return receivedSinceId > fromId;
    if (newestId < fromId) return false;
    return this.#timeline.record.writes.findLast(({ id }) => id === newestId)?.node === primary;
  }

  insertOf(table: Table, id: number): string {
    return `insert into etcd_node_lab.${table} values (${this.#run}, ${id})`;
  }

  async idsOn(node: string, table: Table): Promise<Set<number>> {
    const text = `select array_agg(id) as ids from etcd_node_lab.${table} where run = ${this.#run}`;
    const [row] = await this.query<{ ids: number[] | null }>(node, text).catch((error) => {
      if (error.code === UNDEFINED_TABLE && this.#probeOf(node).isDelayed) return [];
      throw error;
    });
    return new Set(row?.ids);
  }

  query<Row>(node: string, text: string): Promise<Row[]> {
    return queryOnce(this.#probeOf(node).login, text);
  }

  #probeOf(node: string): Probe {
    return must(
      this.#probes.find((probe) => probe.node === node),
      'each node has a probe',
    );
  }

  #tick(): void {
    const fromMs = this.#tickedMs;
    const toMs = this.#timeline.now();
    this.#tickedMs = toMs;
    const wasPaused = toMs - fromMs > PAUSE_MS_MAX;
    if (wasPaused && this.#isRecording) {
      const reason = 'the lab itself was paused or starved of CPU';
      this.#timeline.record.blind.push({ node: null, reason, fromMs, toMs });
    }
    // Skip the tick after a pause, when unread responses would make the nodes look stalled.
    if (wasPaused) return;
    for (const probe of this.#probes) {
      if (probe.askedMs === null) void this.#ask(probe);
      else if (toMs - probe.askedMs > STALL_MS) this.#setRole(probe, 'unresponsive');
      const { lastWrite } = probe;
      if (lastWrite?.endMs === null && toMs - lastWrite.startMs > STALL_MS) {
        this.#say(probe, `STALL on ${probe.node}`);
      }
      void this.#write(probe);
    }
  }

  async #ask(probe: Probe): Promise<void> {
    probe.askedMs = this.#timeline.now();
    const newest = `, (select max(id) from ${TABLE} where run = ${this.#run}) as id`;
    try {
      type Row = {
        standby: boolean;
        streaming: boolean;
        received: string | null;
        delayed: boolean | null;
        id?: number | null;
      };
      const hasTable = this.#isRecording && !probe.isDelayed;
      const [row] = await probe.reader.query<Row>(hasTable ? ROLE + newest : ROLE);
      const { standby, streaming, received, delayed, id } = must(row, 'the query has one row');
      probe.isDelayed = standby && delayed === true;
      probe.newestId = id ?? 0;
      if (received !== probe.received.lsn) probe.receivedSinceId = probe.received.nextId;
      probe.received = { lsn: received, nextId: this.#nextId };
      this.#setRole(probe, standby ? (streaming ? 'replica' : 'detached') : 'primary');
    } catch (error) {
      this.#setRole(probe, isOfServer(error) ? 'down' : 'unknown', errorMessage(error));
    }
    probe.askedMs = null;
  }

  #setRole(probe: Probe, role: Role, problem?: string): void {
    const isNew = role !== probe.role;
    probe.role = role;
    probe.problem = problem === undefined ? '' : ` (${problem})`;
    if (!isNew || !this.#isRecording) return;
    this.#timeline.record.roles.push({ atMs: this.#timeline.now(), node: probe.node, role });
    this.#timeline.forget(probe.node);
    if (role !== 'primary') probe.writeProblem = null;
    this.#setBlind(probe, role === 'unknown' ? (problem ?? '') : probe.writeProblem);
    void this.#write(probe);
  }

  async #write(probe: Probe): Promise<void> {
    const { node, role, lastWrite, writer } = probe;
    if (!this.#isRecording || lastWrite?.endMs === null) return;
    if (role !== 'primary' && lastWrite?.outcome !== 'acknowledged') return;
    const startMs = this.#timeline.now();
    const write: Write = { id: this.#nextId++, node, startMs, endMs: null, outcome: 'unknown' };
    probe.lastWrite = write;
    this.#timeline.record.writes.push(write);
    let isSent = false;
    try {
      await writer.connect();
      isSent = true;
      await writer.query(this.insertOf('writes', write.id));
      write.outcome = 'acknowledged';
      probe.writeProblem = null;
    } catch (error) {
      if (!this.#isRecording) return;
      if (!isSent || isRejection(error)) write.outcome = 'failed';
      write.error = errorMessage(error);
      probe.writeProblem = isOfServer(error) ? null : write.error;
    }
    write.endMs = this.#timeline.now();
    if (probe.role !== 'unknown') this.#setBlind(probe, probe.writeProblem);
    this.#say(probe, `${write.error === undefined ? 'succeed' : 'FAIL'} on ${node}`, write.error);
  }

  #setBlind(probe: Probe, problem: string | null): void {
    const nowMs = this.#timeline.now();
    if (problem === null) {
      if (probe.blind !== null) probe.blind.toMs = nowMs;
      probe.blind = null;
    } else if (probe.blind === null) {
      const reason = `the probe failed: ${problem}`;
      probe.blind = { node: probe.node, reason, fromMs: nowMs, toMs: null };
      this.#timeline.record.blind.push(probe.blind);
      this.#timeline.add('lab', `cannot observe ${probe.node}: ${problem}`);
    }
  }

  #say(probe: Probe, text: string, cause?: string): void {
    if (probe.said === text) return;
    probe.said = text;
    this.#timeline.add('writes', cause === undefined ? text : `${text}: ${cause}`);
  }
}
