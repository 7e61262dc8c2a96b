// Service discovery: a small registry with one watcher, which three clients list after each put.
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { connect } from '../../../src/index.ts';
import { postText } from '../../support/post.ts';
import { testServer } from '../../support/test-server.ts';

const KEYS = 200;
/** If each put pinned a slab of Node 26's Buffer pool, these would add 94 MiB. */
const PUTS = 1500;
const ANONYMOUS_MIB_MAX = 130;
const SHIPPED = { NODE_OPTIONS: '--max-semi-space-size=8', MALLOC_ARENA_MAX: '1' };
const RANGE = { key: btoa('/services/'), range_end: btoa('/services0') };

function anonymousMib(pid: number): number {
  return Number(/RssAnon:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024;
}

it.runIf(process.platform === 'linux').for(['gRPC', 'JSON'])(
  'a member with few keys uses little memory while they are written, watched and listed over %s',
  async (protocol) => {
    const server = await testServer({ env: SHIPPED, flags: ['--unsafe-no-fsync'] });
    await server.start();
    await using client = connect(server.url);
    const put = (i: number) => client.put(`/services/${i % KEYS}`, 'v'.repeat(100));
    const list = () =>
      protocol === 'JSON'
        ? postText(server, 'kv/range', RANGE)
        : client.rpc.range({ key: '/services/', rangeEnd: '/services0' });
    await Promise.all(Array.from({ length: KEYS }, (_, i) => put(i)));
    await using watcher = client.watch({ prefix: '/services/' });
    await watcher.ready();
    let peak = 0;
    for (let i = 0; i < PUTS; i++) {
      await Promise.all([put(i), watcher.next(), list(), list(), list()]);
      peak = Math.max(peak, anonymousMib(server.pid));
    }
    expect(peak).toBeLessThan(ANONYMOUS_MIB_MAX);
  },
);
