// Leader election as an application would write it. It knows nothing of simulation.
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from 'etcd-node';
import pRetry from 'p-retry';

const KEY = 'leader';
const COMPARE_CREATE = 1;
const BACKOFF = { retries: 3, minTimeout: 100, randomize: true };

/** Campaigns until `stop` is called. At most one elector's `isLeader()` is true at a time. */
export function startElector(endpoints, ttl = 5) {
  const client = connect(endpoints, { timeoutMs: 60_000 });
  const id = crypto.randomUUID();
  const stopped = new AbortController();
  const { signal } = stopped;
  const retry = (call) => pRetry(call, { ...BACKOFF, signal });
  let leaderUntil = 0;

  async function campaign(lease) {
    const isFree = { target: COMPARE_CREATE, targetUnion: { case: 'createRevision', value: 0 } };
    await client.rpc.txn({
      compare: [{ key: KEY, ...isFree }],
      success: [{ request: { case: 'requestPut', value: { key: KEY, value: id, lease } } }],
    });
    return (await client.find(KEY))?.lease === lease;
  }

  async function serveOneLease() {
    const { id: lease } = await retry(() => client.rpc.leaseGrant({ ttl }));
    for (let hasWon = false; ; await sleep(1000 + Math.random() * 200, null, { signal })) {
      hasWon ||= await retry(() => campaign(lease));
      const sentAt = performance.now();
      const renewed = await retry(() => client.rpc.leaseKeepAlive({ id: lease }));
      if (renewed.ttl <= 0) return;
      if (hasWon) leaderUntil = sentAt + renewed.ttl * 1000;
    }
  }

  async function run() {
    while (!signal.aborted) {
      await serveOneLease().catch(() => new Promise((resolve) => setTimeout(resolve, 100)));
      leaderUntil = 0;
    }
  }

  const running = run();
  return {
    isLeader: () => performance.now() < leaderUntil,
    async stop() {
      stopped.abort();
      await client.close();
      await running;
    },
  };
}
