// registry.js
import { EventEmitter, once } from 'node:events';
import { setTimeout } from 'node:timers/promises';
import { Etcd3 } from 'etcd3';

/** Registers an instance under a lease, follows the list of instances, and competes for a job. */
export async function startInstance(hosts, name, ttl = 60) {
  const client = new Etcd3({ hosts });
  const services = client.namespace('services/');
  const changes = new EventEmitter();

  const lease = client.lease(ttl);
  await lease.put(`services/${name}`).value('up');

  const list = await services.getAll().exec();
  const names = new Set(list.kvs.map(({ key }) => String(key)));
  const next = String(BigInt(list.header.revision) + 1n);
  const watcher = services.watch().prefix('').startRevision(next).watcher();
  watcher.on('put', ({ key }) => {
    names.add(String(key));
    changes.emit('change');
  });
  watcher.on('delete', ({ key }) => {
    names.delete(String(key));
    changes.emit('change');
  });
  await once(watcher, 'connected');

  let role = 'standby';
  const become = (next) => {
    role = next;
    changes.emit('change');
  };
  lease.on('lost', () => become('expired'));
  async function work() {
    if (role === 'active') {
      const deadline = Date.now() + 2000;
      await client.put('last-run').value(name).options({ deadline });
      changes.emit('run');
    }
    if (role !== 'standby') return;
    await client.if('owner', 'Create', '==', 0).then(lease.put('owner').value(name)).commit();
    if ((await client.get('owner')) === name && role === 'standby') become('active');
  }
  let isStopped = false;
  async function keepWorking() {
    while (!isStopped) {
      await work().catch(() => {}); // The next run follows in 50 ms.
      await setTimeout(50);
    }
  }
  const working = keepWorking();

  return {
    /** Resolves with the sorted names, once they and the role meet the condition. */
    async waitFor(condition) {
      const signal = AbortSignal.timeout(20_000);
      while (!condition(names, role)) await once(changes, 'change', { signal });
      return [...names].sort();
    },
    /** Resolves when the job has next succeeded. */
    nextRun: () => once(changes, 'run', { signal: AbortSignal.timeout(20_000) }),
    async stop() {
      isStopped = true;
      await working;
      await watcher.cancel();
      await lease.revoke().catch(() => {}); // If this fails, the lease expires by itself.
      client.close();
    },
  };
}
