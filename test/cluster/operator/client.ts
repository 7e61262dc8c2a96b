// The client of a cluster under an operator. It holds a lock, writes through every member, and with
// each write tries to take that lock a second time. It uses the JSON gateway, as Patroni does.
import http from 'node:http';
import https from 'node:https';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { ROOT_USER } from './commands.ts';
import { Ledger, problemOf } from './ledger.ts';

const CALL_MS_MAX = 3000;
const WRITE_INTERVAL_MS = 300;
const RENEWAL_INTERVAL_MS = 5000;
/** Longer than any outage, so that a lease that ends is a fault. */
const LEASE_TTL = 120;
const LOCK = btoa('lock');
const LOCK_IS_FREE = [{ key: LOCK, target: 'CREATE', create_revision: 0 }];
const WRITES = { key: btoa('write/'), range_end: btoa('write0'), keys_only: true };

export interface Endpoint {
  readonly name: string;
  readonly url: string;
}

export interface ListedMember {
  readonly ID: string;
  readonly peerURLs: readonly string[];
  readonly isLearner?: boolean;
}

export class Client {
  readonly ledger = new Ledger();
  readonly #agent: http.Agent;
  readonly #tokens = new Map<string, string>();
  readonly #onHarm: (harm: string) => void;
  #renewedMs = 0;

  /** With `tls`, the client also logs in wherever authentication is enabled. */
  constructor(tls: https.AgentOptions | null, onHarm: (harm: string) => void) {
    const options = { ...tls, keepAlive: true };
    this.#agent = tls === null ? new http.Agent(options) : new https.Agent(options);
    this.#onHarm = onHarm;
  }

  async lock(url: string): Promise<void> {
    const { ID: lease } = await this.#call(url, 'lease/grant', { TTL: LEASE_TTL });
    await this.#call(url, 'kv/put', { key: LOCK, lease });
    this.ledger.lease = lease;
  }

  async keepWriting(endpoint: Endpoint, signal: AbortSignal): Promise<void> {
    for (; !signal.aborted; await sleep(WRITE_INTERVAL_MS, null, { signal }).catch(() => {})) {
      // A failed write promises nothing, and the checks notice a member that takes none.
      if (this.ledger.lease !== null) await this.write(endpoint).catch(() => {});
    }
  }

  async write({ name, url }: Endpoint): Promise<void> {
    const { lease } = this.ledger;
    const { number, acknowledge } = this.ledger.send(name);
    const put = { request_put: { key: btoa(`write/${number}`) } };
    const success = [put, { request_put: { key: LOCK } }];
    const reply = await this.#call(url, 'kv/txn', {
      compare: LOCK_IS_FREE,
      success,
      failure: [put],
    });
    acknowledge();
    if (reply.succeeded) this.#onHarm(`${name} grants the lock a second time`);
    if (Date.now() < this.#renewedMs + RENEWAL_INTERVAL_MS) return;
    const { result } = await this.#call(url, 'lease/keepalive', { ID: lease });
    if (result === undefined) return;
    this.#renewedMs = Date.now();
    if (result.TTL === undefined) this.#onHarm(`${name} has lost the lease of the lock`);
  }

  /** Compares a member's keys with the ledger. Rejects if the member does not serve them. */
  async audit({ name, url }: Endpoint): Promise<void> {
    const { promised } = this.ledger;
    const problem = problemOf(promised, await this.writesAt(url));
    if (problem !== null) this.#onHarm(`${name} ${problem}`);
  }

  async writesAt(url: string): Promise<number[]> {
    const { kvs = [] } = await this.#call(url, 'kv/range', WRITES);
    return kvs.map(({ key }: { key: string }) => Number(atob(key).split('/')[1]));
  }

  async members(url: string): Promise<readonly ListedMember[]> {
    return (await this.#call(url, 'cluster/member/list', { linearizable: true })).members;
  }

  close(): void {
    this.#agent.destroy();
  }

  async #call(url: string, path: string, body: object) {
    try {
      const token = this.#tokens.get(url) ?? (await this.#login(url));
      this.#tokens.set(url, token);
      return await this.#post(url, path, body, token);
    } catch (error) {
      this.#tokens.delete(url);
      throw error;
    }
  }

  async #login(url: string): Promise<string> {
    if (url.startsWith('http:')) return '';
    const [name, password] = ROOT_USER.split(':');
    try {
      return (await this.#post(url, 'auth/authenticate', { name, password }, '')).token;
    } catch (error) {
      if (String(error).includes('authentication is not enabled')) return '';
      throw error;
    }
  }

  async #post(url: string, path: string, body: object, token: string) {
    const options = {
      method: 'POST',
      agent: this.#agent,
      headers: token === '' ? {} : { authorization: token },
      signal: AbortSignal.timeout(CALL_MS_MAX),
    };
    const { request } = url.startsWith('https:') ? https : http;
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      request(`${url}/v3/${path}`, options, resolve).on('error', reject).end(JSON.stringify(body));
    });
    const reply = await text(response);
    if (response.statusCode !== 200) throw new Error(`${path}: ${reply.trim()}`);
    return JSON.parse(reply);
  }
}
