/**
 * A client that chooses its node as libpq does with several hosts and
 * `target_session_attrs=read-write`: it keeps the first connection that is not read-only. Unlike
 * the lab's other clients, it never finds a new primary while an old one remains read-write.
 */

import { errorMessage } from '../../base/errors.ts';
import type { Probes } from './probes.ts';
import type { LabRecord, Write } from './record.ts';
import { Connection, isRejection, type Login } from './sql.ts';
import type { Timeline } from './timeline.ts';

/** libpq's `connect_timeout`, which applies to each host. */
const CONNECT_MS_MAX = 3000;
/** After this time, the client closes the connection without cancelling, and picks a host again. */
const COMMIT_MS_MAX = 5000;

/** Orders the hosts for the worst case: each former primary precedes the node that replaced it. */
export function worstOrder({ nodes, roles }: Pick<LabRecord, 'nodes' | 'roles'>): string[] {
  const promoted = (name: string): number => {
    // Ignore `unresponsive` periods, so that recovering from a hang does not count as a promotion.
    const own = roles.filter(({ node, role }) => node === name && role !== 'unresponsive');
    const from = own.findLastIndex(({ role }) => role !== 'primary') + 1;
    return own[from]?.atMs ?? -1;
  };
  return nodes.toSorted((a, b) => promoted(a) - promoted(b));
}

export class LibpqClient {
  readonly #connections: ReadonlyMap<string, Connection>;
  readonly #probes: Probes;
  readonly #timeline: Timeline;
  #node: string | undefined;
  #isStopped = false;

  constructor(logins: ReadonlyMap<string, Login>, probes: Probes, timeline: Timeline) {
    this.#connections = new Map([...logins].map(([node, login]) => [node, new Connection(login)]));
    this.#probes = probes;
    this.#timeline = timeline;
  }

  /** Sends a write, and fills in its node and outcome. Calls must not overlap. */
  async send(write: Write): Promise<void> {
    this.#node ??= await this.#choose();
    if (this.#node === undefined) {
      write.outcome = 'failed';
      write.error = 'no host is read-write';
      return;
    }
    write.node = this.#node;
    try {
      await this.#query(
        write.node,
        this.#probes.insertOf('client_writes', write.id),
        COMMIT_MS_MAX,
      );
      write.outcome = 'acknowledged';
    } catch (error) {
      if (isRejection(error)) write.outcome = 'failed';
      write.error = errorMessage(error);
      this.#connections.get(write.node)?.close();
      this.#node = undefined;
    }
  }

  stop(): void {
    this.#isStopped = true;
    for (const connection of this.#connections.values()) connection.close();
  }

  async #choose(): Promise<string | undefined> {
    const text = "select where current_setting('transaction_read_only') = 'off'";
    for (const node of worstOrder(this.#timeline.record)) {
      // libpq also goes on to the next host after an error.
      const rows = await this.#query(node, text, CONNECT_MS_MAX).catch(() => []);
      if (rows.length > 0) return node;
      this.#connections.get(node)?.close();
    }
    return undefined;
  }

  async #query(node: string, text: string, ms: number): Promise<unknown[]> {
    const connection = this.#connections.get(node);
    if (connection === undefined || this.#isStopped) throw new Error('the client has stopped');
    const timer = setTimeout(() => connection.close(), ms);
    return connection.query(text).finally(() => clearTimeout(timer));
  }
}
