/** Rows for a Patroni DCS: three members with TLS, idle or behind the JSON gateway. */

import { Agent, request } from 'node:https';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../src/base/assert.ts';
import type { Member } from './cluster.ts';
import { elapsedMs } from './processes.ts';
import { check, grouped, type Row, scaled } from './row.ts';
import { median, percentile } from './statistics.ts';

const MEMBERS = 3;
const IDLE_S = 60;
/** Time for the garbage collections that follow a start or a load. */
const SETTLE_MS = 20_000;
/** A linearizable read costs a round of heartbeats, so these stand for 17 minutes of uptime. */
const WARM_UP_READS = 10_000;
const CYCLES = 1000;
const RESPONSE_MS_MAX = 60_000;

/** One HTTP/1.1 connection that is kept alive, as Patroni has. */
class Gateway {
  token = '';
  readonly #url: string;
  readonly #agent: Agent;

  constructor({ url, ca }: Member) {
    this.#url = url;
    this.#agent = new Agent({ ca, keepAlive: true });
  }

  post<T>(path: string, body: object): Promise<T> {
    const headers = this.token === '' ? {} : { Authorization: this.token };
    const options = { method: 'POST', agent: this.#agent, headers, timeout: RESPONSE_MS_MAX };
    return new Promise((resolve, reject) => {
      const sent = request(`${this.#url}/v3/${path}`, options, (response) => {
        if (response.statusCode === 200) resolve(json(response) as Promise<T>);
        else sent.destroy(new Error(`${path}: status ${response.statusCode}`));
      });
      sent.on('timeout', () => sent.destroy(new Error(`${path} timed out`)));
      sent.on('error', reject).end(JSON.stringify(body));
    });
  }
}

const PREFIX = { key: btoa('/service/'), range_end: btoa('/service0') };

const idle: Row = {
  name: 'idle-tls',
  group: 'dcs',
  title: (scale) => `three idle members with TLS, ${scaled(IDLE_S, scale)} s`,
  lines: [
    { figure: 'cold.cpu', what: 'after the start: CPU of each, % of a core' },
    { figure: 'warm.cpu', what: 'warm: CPU of each, % of a core', goal: 1 },
  ],
  async measure({ cluster, scale }) {
    cluster.useTls();
    const leader = await cluster.start(MEMBERS);
    const idleCpu = async (run: string): Promise<number> => {
      await sleep(SETTLE_MS * Math.min(1, scale));
      const { ms, cpuMs } = await cluster.timed(run, () => sleep(1000 * scaled(IDLE_S, scale)));
      check('the leader still leads', await leader.isLeader(), true);
      return (100 * cpuMs) / ms / MEMBERS;
    };
    const cold = await idleCpu('cold');
    const gateway = new Gateway(leader);
    for (let i = 0; i < scaled(WARM_UP_READS, scale); i++) await gateway.post('kv/range', PREFIX);
    return { 'cold.cpu': cold, 'warm.cpu': await idleCpu('warm') };
  },
};

/** Turns authentication on, and logs in as a user who may use only Patroni's keys. */
async function logIn(gateway: Gateway): Promise<void> {
  for (const name of ['root', 'patroni']) {
    await gateway.post('auth/user/add', { name, password: name });
    await gateway.post('auth/role/add', { name });
    await gateway.post('auth/user/grant', { user: name, role: name });
  }
  const perm = { permType: 'READWRITE', ...PREFIX };
  await gateway.post('auth/role/grant', { name: 'patroni', perm });
  await gateway.post('auth/enable', {});
  const user = { name: 'patroni', password: 'patroni' };
  gateway.token = (await gateway.post<{ token: string }>('auth/authenticate', user)).token;
}

const patroni: Row = {
  name: 'gateway-tls',
  group: 'dcs',
  title: (scale) =>
    `${grouped(scaled(CYCLES, scale))} cycles of a renewal, a put and a range at a follower, ` +
    'as JSON with TLS and authentication',
  lines: ['cold', 'warm'].flatMap((run) => [
    { figure: `${run}.median`, what: `${run}: median latency of a cycle, ms` },
    { figure: `${run}.p99`, what: `${run}: p99, ms` },
    { figure: `${run}.cpu`, what: `${run}: server CPU per cycle, ms` },
  ]),
  async measure({ cluster, scale }) {
    cluster.useTls();
    const leader = await cluster.start(MEMBERS);
    const follower = must(
      cluster.members.find((member) => member !== leader),
      'a member follows',
    );
    const gateway = new Gateway(follower);
    await logIn(gateway);
    const { ID } = await gateway.post<{ ID: string }>('lease/grant', { TTL: 30 });
    let written = 0;
    const cycle = async (): Promise<void> => {
      const { result } = await gateway.post<{ result: { TTL: string } }>('lease/keepalive', { ID });
      check('the TTL', result.TTL, '30');
      const value = btoa(`${++written}`.padEnd(256));
      await gateway.post('kv/put', { key: btoa('/service/a/members/pg1'), value, lease: ID });
      const { kvs } = await gateway.post<{ kvs: { value: string }[] }>('kv/range', PREFIX);
      check('the value', kvs[0]?.value, value);
    };
    const figures: Record<string, number> = {};
    for (const run of ['cold', 'warm']) {
      const latencies: number[] = [];
      const { cpuMs } = await cluster.timed(run, async () => {
        while (latencies.length < scaled(CYCLES, scale)) latencies.push(await elapsedMs(cycle));
      });
      figures[`${run}.median`] = median(latencies);
      figures[`${run}.p99`] = percentile(latencies, 0.99);
      figures[`${run}.cpu`] = cpuMs / latencies.length;
    }
    return figures;
  },
};

export const DCS: readonly Row[] = [idle, patroni];
