import { once } from 'node:events';
import { createServer, request } from 'node:https';
import { type AddressInfo, connect } from 'node:net';
import { Worker } from 'node:worker_threads';
import { expect, it, onTestFinished } from 'vitest';
import { Authority, type Certificate } from '../../test/support/certificates.ts';
import { silentLog } from '../log/log.ts';
import { clientContext, connectVerified, verifyingAgent } from './dial.ts';

/** An HTTPS server for a thread, which sets `responded` once it has sent its ServerHello. */
const PROMPT_SERVER = `
  const { parentPort, workerData: { cert, key, responded } } = require('node:worker_threads');
  const server = require('node:https').createServer({ cert, key }, (_, response) => response.end());
  server.on('keylog', () => setImmediate(() => {
    Atomics.store(responded, 0, 1);
    Atomics.notify(responded, 0);
  }));
  server.listen(0, '127.0.0.1', () => parentPort.postMessage(server.address().port));`;

/** The status or the error of a request, and the requests that the server got. */
async function post({ cert, key }: Certificate, cacert: string): Promise<[unknown, number]> {
  let requests = 0;
  const server = createServer({ cert, key }, (_, response) => response.end(String(++requests)));
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const closed = once(server, 'connection').then(([socket]) => once(socket, 'close'));
  const result = await new Promise((resolve) => {
    request(`https://127.0.0.1:${(server.address() as AddressInfo).port}`, {
      ...{ method: 'POST', servername: 'localhost', agent: verifyingAgent() },
      ...{ secureContext: clientContext({ cert: '', key: '', cacert }, silentLog()) },
    })
      .on('response', (response) => resolve(response.resume().statusCode))
      .on('error', ({ message }) => resolve(message))
      .end('secret');
  });
  await closed;
  return [result, requests];
}

it('the client accepts an HTTPS server whose certificate was issued by the second of two same-subject CAs', async () => {
  const [old, next] = [new Authority(), new Authority()];
  expect(await post(next.issue(), old.file('both', old.cert + next.cert))).toEqual([200, 1]);
});

it('the client sends no request to a server whose certificate it rejects', async () => {
  const ca = new Authority();
  for (const [cert, error] of [
    [new Authority().issue(), /unknown authority$/],
    [ca.issue({ names: [], commonName: 'localhost' }), /relies on legacy Common Name field/],
    [ca.issue({ names: ['*'] }), /certificate is valid for \*, not localhost$/],
  ] as const) {
    expect(await post(cert, ca.certFile)).toEqual([expect.stringMatching(error), 0]);
  }
});

it('HTTPS over an existing socket succeeds if the server responds immediately', async () => {
  const ca = new Authority();
  const { cert, key } = ca.issue();
  const responded = new Int32Array(new SharedArrayBuffer(4));
  const server = new Worker(PROMPT_SERVER, { eval: true, workerData: { cert, key, responded } });
  onTestFinished(async () => void (await server.terminate()));
  const [port] = await once(server, 'message');
  const socket = connect(port, '127.0.0.1');
  await once(socket, 'connect');
  const secureContext = clientContext({ cert: '', key: '', cacert: ca.certFile }, silentLog());
  const options = { socket, secureContext, agent: verifyingAgent() };
  const sent = request('https://localhost', options).end();
  // The request takes the socket in the next tick.
  expect(Atomics.wait(responded, 0, 0, 60_000)).not.toBe('timed-out');
  const [response] = await once(sent, 'response');
  expect(response.resume().statusCode).toBe(200);
  await once(socket, 'close');
});

it('a client without a CA of its own refuses a server that Node does not trust', async () => {
  const { cert, key } = new Authority().issue();
  const server = createServer({ cert, key });
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { address: host, port } = server.address() as AddressInfo;
  const socket = connectVerified({ host, port }, host).end();
  await expect(once(socket.resume(), 'close')).rejects.toThrow('unknown authority');
});
