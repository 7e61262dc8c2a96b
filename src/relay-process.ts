/**
 * The child process that forwards ports within the network of a node in the lab's sandbox. Its
 * argument is a JSON list of pairs: where to listen, and where to connect.
 */

import { once } from 'node:events';
import { connect, createServer, type ListenOptions, type TcpNetConnectOpts } from 'node:net';

const pairs: [ListenOptions, TcpNetConnectOpts][] = JSON.parse(process.argv[2] ?? '');
const relays = pairs.map(([from, to]) =>
  createServer({ noDelay: true }, (client) => {
    const server = connect({ ...to, noDelay: true });
    client.on('error', () => server.destroy());
    server.on('error', () => client.destroy());
    client.pipe(server).pipe(client);
  }).listen(from),
);
void Promise.all(relays.map((relay) => once(relay, 'listening'))).then(() => {
  process.stdout.write('listening\n');
});
