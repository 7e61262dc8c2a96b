/** Clients that write as applications do, in addition to the probes' persistent connections. */

import { errorMessage } from '../../base/errors.ts';
import { LibpqClient } from './libpq.ts';
import type { Probes } from './probes.ts';
import type { ClientKind, Write } from './record.ts';
import { Connection, isRejection, type Login } from './sql.ts';
import type { Timeline } from './timeline.ts';

const EVERY_MS = 1000;
const CONNECT_MS_MAX = 3000;
const CANCEL_AFTER_MS = 1000;
/** Once commits block, the `cancelling` client sends and cancels a commit within this time. */
export const CANCELLED_BY_MS = EVERY_MS + CANCEL_AFTER_MS;

interface Writer {
  readonly kind: ClientKind;
  /** The node to write to, or null if HAProxy or the client chooses it. */
  readonly node: string | null;
  /** Sends a write, and fills in its outcome and the node that it reached. */
  readonly send: (write: Write) => Promise<unknown>;
  readonly stop: () => void;
  isBusy: boolean;
  /**
   * Whether the next write became due during the current one. If so, it starts immediately
   * afterwards, so that the gap is not mistaken for an outage.
   */
  isDue: boolean;
}

export class Clients {
  readonly #logins: ReadonlyMap<string, Login>;
  readonly #probes: Probes;
  readonly #timeline: Timeline;
  readonly #writers: Writer[] = [];
  #nextId = 1;
  #timer: NodeJS.Timeout | undefined;

  constructor(logins: ReadonlyMap<string, Login>, probes: Probes, timeline: Timeline) {
    this.#logins = logins;
    this.#probes = probes;
    this.#timeline = timeline;
  }

  start(haproxy: Login | null): void {
    const add = (kind: ClientKind, node: string | null, own: Pick<Writer, 'send' | 'stop'>) => {
      this.#writers.push({ kind, node, ...own, isBusy: false, isDue: false });
      this.#timeline.record.clients[kind] = [];
    };
    for (const [node, login] of this.#logins) {
      add('reconnecting', node, this.#clientOf(login, false));
      add('cancelling', node, this.#clientOf(login, true));
    }
    if (haproxy !== null) add('haproxy', null, this.#clientOf(haproxy, false));
    const libpq = new LibpqClient(this.#logins, this.#probes, this.#timeline);
    add('libpq', null, { send: (write) => libpq.send(write), stop: () => libpq.stop() });
    this.#timer = setInterval(() => this.#tick(), EVERY_MS);
    this.#tick();
  }

  stop(): void {
    clearInterval(this.#timer);
    for (const writer of this.#writers) {
      writer.isDue = false;
      writer.stop();
    }
  }

  #tick(): void {
    for (const writer of this.#writers) this.#writeIfFree(writer);
  }

  #writeIfFree(writer: Writer): void {
    const { node, isBusy } = writer;
    const isWritable = node === null || this.#probes.roleOf(node) === 'primary';
    writer.isDue = isBusy;
    if (isWritable && !isBusy) void this.#write(writer);
  }

  async #write(writer: Writer): Promise<void> {
    const { kind, node } = writer;
    const id = this.#nextId++;
    const startMs = this.#timeline.now();
    const write: Write = { id, node: node ?? kind, startMs, endMs: null, outcome: 'unknown' };
    this.#timeline.record.clients[kind]?.push(write);
    writer.isBusy = true;
    await writer.send(write);
    write.endMs ??= this.#timeline.now();
    writer.isBusy = false;
    if (writer.isDue) this.#writeIfFree(writer);
  }

  /**
   * Creates a client that writes to the address in `login`. With `cancels`, it keeps its connection
   * and cancels slow commits. Otherwise it reconnects for each write.
   */
  #clientOf(login: Login, cancels: boolean): Pick<Writer, 'send' | 'stop'> {
    const connection = new Connection(login);
    const canceller = new Connection(login);
    const send = async (write: Write): Promise<void> => {
      let timer = setTimeout(() => connection.close(), CONNECT_MS_MAX);
      let cancelled: Promise<unknown> | undefined;
      let isSent = false;
      try {
        const [backend] = await connection.query<{ pid: number; port: number; host: string }>(
          'select pg_backend_pid() as pid, inet_server_port() as port, host(inet_server_addr())',
        );
        clearTimeout(timer);
        const atPort = [...this.#logins].filter(([, { port }]) => port === backend?.port);
        const reached = atPort.find(([, { host }]) => host === backend?.host) ?? atPort[0];
        if (write.node === 'haproxy' && reached !== undefined) write.node = reached[0];
        const cancel = (): void => {
          const text = `select pg_cancel_backend(${backend?.pid})`;
          // A failed cancel can be ignored: if the server is down, the write fails too.
          cancelled = canceller.query(text).catch(() => null);
        };
        if (cancels) timer = setTimeout(cancel, CANCEL_AFTER_MS);
        isSent = true;
        await connection.query(this.#probes.insertOf('client_writes', write.id));
        write.outcome = 'acknowledged';
      } catch (error) {
        if (!isSent || isRejection(error)) write.outcome = 'failed';
        write.error = errorMessage(error);
      }
      clearTimeout(timer);
      write.endMs = this.#timeline.now();
      if (!cancels) connection.close();
      await cancelled;
    };
    const stop = (): void => {
      connection.close();
      canceller.close();
    };
    return { send, stop };
  }
}
