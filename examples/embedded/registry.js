// registry.js
import { EventEmitter, once } from 'node:events';
import { Etcd3 } from 'etcd3';

/** Registers an instance under a lease, and follows the list of all instances. */
export async function startInstance(hosts, name) {
  const client = new Etcd3({ hosts });
  const services = client.namespace('services/');
  const changes = new EventEmitter();

  const lease = services.lease(60);
  await lease.put(name).value('up');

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

  return {
    /** Resolves with the sorted names, once they meet the condition. */
    async waitFor(condition) {
      const signal = AbortSignal.timeout(4000);
      while (!condition(names)) await once(changes, 'change', { signal });
      return [...names].sort();
    },
    async stop() {
      await watcher.cancel();
      await lease.revoke();
      client.close();
    },
  };
}
