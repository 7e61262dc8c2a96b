// Sends the same seeded v2 requests to an etcd 3.4 and to a random running member of a cluster,
// and compares status, headers and body. Only expiration times and remaining TTLs are masked.
import { expect } from 'vitest';
import { Prng } from '../../compat/random.ts';
import { openV2, readV2, type V2Options, type V2Response, v2 } from '../../support/v2.ts';
import type { Cluster } from './cluster.ts';

const NAMES = ['a', 'a', 'ab', 'b', '_hidden', '%C3%A4%20%3C', '__proto__'];
const VALUES = ['', 'x', 'x', 'y', '%22%5C%0A%26%F0%9F%98%80+z'];
const MALFORMED = [
  ...[
    'ttl=-1',
    'ttl=',
    'prevIndex=x',
    'prevIndex=18446744073709551616',
    'waitIndex=',
    'prevValue=',
  ],
  ...['prevExist=no', 'refresh=2', 'dir=', 'recursive=yes', 'a=%zz', 'a=b;c', 'wait=true'],
];
const REQUESTS_PER_ROUND = 20;
const QUORUM_READ = 'GET /keys/_pad?quorum=true';

export class V2Differential {
  /** The actions and error codes that were compared. */
  readonly seen = new Set<string>();
  readonly #reference: string;
  readonly #cluster: Cluster;
  readonly #random: Prng;
  #index = 0;

  constructor(reference: string, cluster: Cluster, seed: number) {
    this.#reference = reference;
    this.#cluster = cluster;
    this.#random = new Prng(seed);
  }

  /** Every start of a member advances the index, so the side that is behind gets extra writes. */
  async align(): Promise<void> {
    for (const side of [this.#reference, ...this.#running()]) {
      await expect
        .poll(async () => (await fetch(`http://${side}/version`)).text())
        .toMatch(/"etcdcluster":"3\.[4-7]/);
      await expect.poll(async () => (await v2(side, 'PUT /keys/_pad')).text).toContain('"set"');
    }
    for (;;) {
      const subject = this.#random.pick(this.#running());
      const { index } = await v2(this.#reference, QUORUM_READ);
      this.#index = (await v2(subject, QUORUM_READ)).index;
      if (index === this.#index) return;
      await v2(index < this.#index ? this.#reference : subject, 'PUT /keys/_pad');
    }
  }

  async run(rounds: number): Promise<void> {
    await this.align();
    await this.#compareAll();
    for (let round = 0; round < rounds; round++) await this.#round();
    await this.#expire();
    await this.#compareAll();
  }

  async same(line: string, options: V2Options = {}, at?: string): Promise<V2Response> {
    const expected = await v2(this.#reference, line, options);
    const actual = await v2(await this.#subject(at), line, options);
    this.#compare(`${line} ${JSON.stringify(options)}`, actual, expected);
    this.#index = expected.index || this.#index;
    return expected;
  }

  async #compareAll(): Promise<void> {
    for (const at of this.#running())
      await this.same('GET /keys?recursive=true&sorted=true', {}, at);
  }

  /** Opens a wait, makes random requests, and then makes sure that the wait has fired. */
  async #round(): Promise<void> {
    const random = this.#random;
    const key = this.#key();
    const since = random.chance(50) ? 0 : Math.max(1, this.#index - random.below(60));
    const wait = `GET /keys${key}?wait=true&recursive=${random.chance(60)}&waitIndex=${since}`;
    const expected = await openV2(this.#reference, wait);
    const actual = await openV2(await this.#subject(), wait);
    for (let i = 0; i < REQUESTS_PER_ROUND; i++) await this.#request();
    if ((await this.same(`PUT /keys${key}`)).status >= 300) {
      await this.same(`DELETE /keys/${key.split('/')[1]}?recursive=true`);
      await this.same(`PUT /keys${key}`);
    }
    this.#compare(wait, await readV2(actual), await readV2(expected));
  }

  async #request(): Promise<void> {
    const random = this.#random;
    const method = random.weighted({ PUT: 50, POST: 5, DELETE: 18, GET: 20, HEAD: 2 });
    const isRead = method === 'GET' || method === 'HEAD';
    const isRefresh = random.chance(10);
    const fields = [
      [isRefresh ? 10 : 85, `value=${random.pick(VALUES)}`],
      [isRefresh ? 100 : 0, 'refresh=true'],
      [isRefresh ? 90 : 20, `ttl=${3600 + random.below(1000)}`],
      [20, 'dir=true'],
      [35, 'recursive=1'],
      [25, `prevExist=${random.chance(60)}`],
      [18, 'prevValue=x'],
      [8, `prevIndex=${this.#index - random.below(3)}`],
      [20, 'quorum=true'],
      [5, 'noValueOnSuccess=true'],
      [isRead ? 0 : 5, random.pick(MALFORMED)],
    ] as const;
    const form = fields
      .flatMap(([percent, field]) => (random.chance(percent) ? [field] : []))
      .join('&');
    const key = random.chance(3) ? '' : this.#key();
    const line = `${method} /keys${key}${random.pick(['', '', '/'])}`;
    if (method.startsWith('P') && random.chance(70)) await this.same(line, { body: form });
    else await this.same(`${line}?sorted=true&${form}`);
  }

  async #expire(): Promise<void> {
    await this.same('PUT /keys/expiring/child?ttl=3600');
    const { index } = await this.same('PUT /keys/expiring?dir=true&prevExist=true&ttl=0');
    for (const side of [this.#reference, ...this.#running()]) {
      await expect.poll(async () => (await v2(side, QUORUM_READ)).index).toBe(index + 1);
    }
    await this.same(`GET /keys/expiring/child?wait=true&waitIndex=${index}`);
  }

  #key(): string {
    const random = this.#random;
    return Array.from(
      { length: random.pick([1, 1, 2, 2, 3]) },
      () => `/${random.pick(NAMES)}`,
    ).join('');
  }

  #running(): readonly string[] {
    return this.#cluster.members.filter(({ running }) => running).map(({ endpoint }) => endpoint);
  }

  /** A member that has applied everything so far. */
  async #subject(at = this.#random.pick(this.#running())): Promise<string> {
    if (this.#cluster.members.length > 1) await v2(at, QUORUM_READ);
    return at;
  }

  #compare(what: string, actual: V2Response, expected: V2Response): void {
    expect(masked(actual), what).toEqual(masked(expected));
    this.seen.add(/^\{"(?:action|errorCode)":"?(\w+)/.exec(expected.text)?.[1] ?? '');
  }
}

function masked({ status, headers, index, text }: V2Response): object {
  return {
    status,
    index,
    headers: [headers['content-type'], headers.allow, headers.location, 'x-raft-term' in headers],
    text: text.replace(/"expiration":"[\d-]+T[\d:.]+Z"(,"ttl":-?\d+)?/g, '"expires"'),
  };
}
