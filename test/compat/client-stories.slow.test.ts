// Runs the client's scenarios against processes of this server and of etcd.
import { clientStories, type Subject } from '../support/client-stories.ts';
import { startProxy } from '../support/proxies.ts';
import { Server } from '../support/server.ts';
import { findBinaries } from './binaries.ts';

const { node, go } = await findBinaries();
if (go === null) throw new Error('no etcd to compare with: set ETCD_GO_CMD');

for (const [label, command] of [
  ['etcd-node', node],
  ['etcd', go],
] as const) {
  clientStories(`the client, with ${label}`, async (): Promise<Subject> => {
    const server = await Server.start({ label, command });
    return {
      url: `http://${server.endpoint}`,
      stop: () => server.kill(),
      start: () => server.start(),
      close: () => server.close(),
    };
  });
}

clientStories('the client, through our grpc-proxy to etcd', async (): Promise<Subject> => {
  const server = await Server.start({ label: 'etcd', command: go });
  const proxy = await startProxy(
    'grpc-proxy',
    `--endpoints=${server.endpoint}`,
    '--advertise-client-url=',
  );
  return {
    url: proxy.url,
    stop: () => server.kill(),
    start: () => server.start(),
    async close() {
      await proxy[Symbol.asyncDispose]();
      await server.close();
    },
  };
});
