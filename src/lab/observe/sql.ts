/** Keeps a persistent connection to one PostgreSQL node, and classifies its errors. */

import { Socket } from 'node:net';
import { Client, DatabaseError } from 'pg';
import { errorCode, errorMessage } from '../../base/errors.ts';

export interface Login {
  readonly host: string;
  readonly port: number;
  readonly user: string;
  readonly password: string;
}

const QUERY_MS_MAX = 20_000;
/**
 * The session settings of the lab's connections. Timeouts are off: if one interrupted a commit's
 * wait for a synchronous standby, PostgreSQL would report the unreplicated commit as successful.
 */
const SETTINGS = '-c statement_timeout=0 -c lock_timeout=0 -c log_statement=none';
const NO_PG_HBA_ENTRY = '28000';

/** A connection for one caller at a time. A query to a frozen server waits until `close`. */
export class Connection {
  readonly #login: Login;
  #open: { readonly client: Client; readonly socket: Socket } | null = null;

  constructor(login: Login) {
    this.#login = login;
  }

  async connect(): Promise<Client> {
    if (this.#open !== null) return this.#open.client;
    return this.#connect(false).catch((error: unknown) => {
      if (codeOf(error) !== NO_PG_HBA_ENTRY) throw error;
      return this.#connect(true).catch(() => Promise.reject(error));
    });
  }

  async query<Row>(text: string, values: readonly unknown[] = []): Promise<Row[]> {
    const client = await this.connect();
    return (await client.query(text, [...values])).rows;
  }

  close(): void {
    this.#open?.socket.destroy();
    this.#open = null;
  }

  async #connect(isTls: boolean): Promise<Client> {
    const socket = new Socket();
    const client = new Client({
      ...this.#login,
      database: 'postgres',
      application_name: 'etcd-node lab',
      options: SETTINGS,
      // The certificate needs no verification, because the lab started this server itself.
      ssl: isTls && { rejectUnauthorized: false },
      stream: () => socket,
    });
    const drop = (): void => {
      if (this.#open?.client === client) this.close();
    };
    this.#open = { client, socket };
    // The error need not be reported here, because a query in flight rejects with it too.
    client.on('error', drop).on('end', drop);
    await client.connect().catch((error: unknown) => {
      drop();
      throw error;
    });
    return client;
  }
}

export async function queryOnce<Row>(login: Login, text: string): Promise<Row[]> {
  const connection = new Connection(login);
  let isLate = false;
  const timer = setTimeout(() => {
    isLate = true;
    connection.close();
  }, QUERY_MS_MAX);
  try {
    return await connection.query<Row>(text);
  } catch (error) {
    throw isLate ? new Error(`no response within ${QUERY_MS_MAX / 1000} s`) : error;
  } finally {
    clearTimeout(timer);
    connection.close();
  }
}

const codeOf = (error: unknown): string => errorCode(error) ?? '';

/**
 * Whether any client would have got this error: the server is down, read-only or out of space. A
 * wrong password, a missing table or a lack of connection slots says nothing about the node.
 */
export function isOfServer(error: unknown): boolean {
  const code = codeOf(error);
  if (error instanceof DatabaseError) return /^(25006|53[12]00|57P0[1-3]|58|XX)/.test(code);
  if (['ECONNREFUSED', 'ECONNRESET', 'EPIPE'].includes(code)) return true;
  return /^Connection terminated|not queryable/.test(errorMessage(error));
}

/** Whether a statement that was sent is certain not to have been committed. */
export function isRejection(error: unknown): boolean {
  return error instanceof DatabaseError && !/^(08|53|57|58|XX)/.test(codeOf(error));
}
