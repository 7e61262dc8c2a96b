/** Reads the logical slots of a lab through a failure, as a change-data-capture client does. */

import { type Lab, poll, quiet } from '../../cluster/lab.ts';
import { leaderOf, timingOf } from '../../cluster/nodes.ts';
import { configOf } from '../../config/directory.ts';
import type { Finding } from '../../scenario/expectations.ts';
import { canBePromoted } from '../files/cluster-files.ts';

const EVERY_MS = 1000;
const MARGIN_MS = 15_000;
/**
 * The number of Patroni cycles in which the primary creates and publishes a slot, and a standby
 * then copies it and restarts.
 */
const COPY_CYCLES = 5;
/**
 * The timeout for a slot's restart_lsn to advance. That takes a WAL record that PostgreSQL writes
 * only every 15 s, and the standbys' copies of the slot follow later still.
 */
const RESTART_MS_MAX = 60_000;
const INSERT = /^table etcd_node_lab\.writes: INSERT: .* id\[integer\]:(\d+)$/;

/** Waits until `nodes` have all `slots` at `lsn` or later. Returns null, or why it timed out. */
function whoLacks(
  lab: Lab,
  slots: readonly string[],
  nodes: readonly string[],
  lsn: string,
  ms: number,
) {
  const text = `select slot_name from pg_replication_slots
    where confirmed_flush_lsn is not null and restart_lsn >= '${lsn}'`;
  const obstacle = async (): Promise<string | null> => {
    for (const node of nodes) {
      const rows = await lab.probes.query<{ slot_name: string }>(node, text);
      const missing = slots.find((slot) => rows.every((row) => row.slot_name !== slot));
      if (missing !== undefined) return `${node} has no usable slot ${missing}`;
    }
    return null;
  };
  return poll(lab, quiet, 'the logical slots', obstacle, ms);
}

export class Consumer implements Disposable {
  readonly #lab: Lab;
  /** The IDs of the rows that each slot has delivered. */
  readonly #seen: ReadonlyMap<string, Set<number>>;
  #startLsn = '0/0';
  #timer: NodeJS.Timeout | undefined;
  #reading: Promise<string | null> | null = null;
  /**
   * Slot problems found before the failure: why the slots are unusable on the primary, and why they
   * would not survive a failover to a standby.
   */
  #lacking: { onPrimary: string | null; onStandby: string | null } = {
    onPrimary: null,
    onStandby: null,
  };

  constructor(lab: Lab, slots: readonly string[]) {
    this.#lab = lab;
    this.#seen = new Map(slots.map((slot) => [slot, new Set()]));
  }

  /** Resolves when Patroni has had the time to create the slots and to copy them. */
  async start(): Promise<void> {
    const lab = this.#lab;
    const leader = leaderOf(this.#lab);
    const ms = timingOf(lab).loopMs + MARGIN_MS;
    this.#lacking.onPrimary = await whoLacks(lab, [...this.#seen.keys()], [leader], '0/0', ms);
    if (this.#lacking.onPrimary !== null) return;
    const [row] = await lab.probes.query<{ lsn: string }>(
      leader,
      'select pg_current_wal_lsn() as lsn',
    );
    this.#startLsn = row?.lsn ?? this.#startLsn;
    // A checkpoint writes a WAL record from which logical decoding can restart.
    await lab.probes.query(leader, 'checkpoint');
    this.#timer = setInterval(() => void this.#read(), EVERY_MS);
    this.#lacking.onStandby = await this.untilCopied();
  }

  /**
   * Waits until the standbys have copied the logical slots. Patroni restarts a standby for each
   * copy, which could be mistaken for a failure to rejoin. It repeats the copy as long as the slot
   * needs WAL from before the standby was cloned, which is the case in every new lab.
   */
  async untilCopied(): Promise<string | null> {
    const lab = this.#lab;
    if (this.#lacking.onPrimary !== null) return null;
    const nodes = lab.nodes.filter((node) => canBePromoted(configOf(lab, node)));
    const ms = COPY_CYCLES * timingOf(lab).loopMs + RESTART_MS_MAX;
    return whoLacks(lab, [...this.#seen.keys()], nodes, this.#startLsn, ms);
  }

  /** Checks that every slot delivered `ids`, the acknowledged rows on the final primary. */
  async finding(ids: readonly number[], isFailover: boolean): Promise<Finding> {
    const { onPrimary, onStandby } = this.#lacking;
    const lacking = onPrimary ?? (isFailover ? onStandby : null);
    if (lacking !== null) return { status: 'failed', observed: lacking };
    const obstacle = async (): Promise<string | null> => {
      const error = await this.#read();
      const [slot, seen] = [...this.#seen].find(([, own]) => ids.some((id) => !own.has(id))) ?? [];
      if (seen === undefined) return null;
      const { length } = ids.filter((id) => !seen.has(id));
      const cause = error === null ? '' : `: ${error}`;
      return `the consumer of ${slot} missed ${length} of ${ids.length} changes${cause}`;
    };
    const problem = await poll(this.#lab, quiet, 'the changes', obstacle, MARGIN_MS);
    if (problem !== null) return { status: 'failed', observed: problem };
    if (ids.length === 0) return { status: 'unknown', observed: 'there was no change to read' };
    return { status: 'passed', observed: `each slot delivered all ${ids.length} changes` };
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer);
  }

  /** Reads all slots, or joins the read in progress. Resolves with an error message or null. */
  #read(): Promise<string | null> {
    this.#reading ??= this.#readAll()
      .then(
        () => null,
        ({ message }: Error) => message,
      )
      .finally(() => {
        this.#reading = null;
      });
    return this.#reading;
  }

  /** Advances each slot only past received changes, so a broken connection loses nothing. */
  async #readAll(): Promise<void> {
    const { probes } = this.#lab;
    const node = leaderOf(this.#lab);
    for (const [slot, seen] of this.#seen) {
      // `slot` is safe in SQL: `start` found it in PostgreSQL, whose slot names match [a-z0-9_]+.
      const rows = await probes.query<{ lsn: string; data: string }>(
        node,
        `select lsn, data from pg_logical_slot_peek_changes('${slot}', null, null)`,
      );
      for (const { data } of rows) seen.add(Number(INSERT.exec(data)?.[1]));
      const { lsn } = rows.findLast(({ data }) => data.startsWith('COMMIT')) ?? {};
      if (lsn) await probes.query(node, `select pg_replication_slot_advance('${slot}', '${lsn}')`);
    }
  }
}
