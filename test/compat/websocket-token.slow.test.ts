// Without `--ext-gateway-cert-auth`, a WebSocket takes its token from the same places as on etcd.
import { once } from 'node:events';
import { expect, it, onTestFinished } from 'vitest';
import { WebSocket } from 'ws';
import { postJson } from '../support/post.ts';
import { Server } from '../support/server.ts';
import { findBinaries } from './binaries.ts';

const { node, go } = await findBinaries();

it.each(Object.entries({ node, go }))(
  "the %s server takes a WebSocket's auth token from the cookie or subprotocol, and ignores token headers",
  async (label, command) => {
    const server = await Server.start({ label, command, flags: ['--bcrypt-cost=4'] });
    onTestFinished(() => server.close());
    const refusal = async (headers: Record<string, string>, protocols: string[] = []) => {
      const socket = new WebSocket(`ws://${server.endpoint}/v3/watch`, protocols, { headers });
      await once(socket, 'open');
      socket.send(JSON.stringify({ create_request: { key: btoa('k') } }));
      const [message] = await once(socket, 'message');
      socket.terminate();
      return JSON.parse(message).result.cancel_reason;
    };
    const root = { name: 'root', password: 'secret' };
    await postJson(server, 'auth/user/add', root);
    await postJson(server, 'auth/user/grant', { user: 'root', role: 'root' });
    await postJson(server, 'auth/enable');
    const { token } = await postJson(server, 'auth/authenticate', root);
    expect(await refusal({ cookie: `token=${token}` })).toBeUndefined();
    expect(await refusal({}, ['Bearer', token])).toBeUndefined();
    for (const name of ['authorization', 'grpc-metadata-token']) {
      expect(await refusal({ [name]: token })).toContain('user name is empty');
    }
  },
);
