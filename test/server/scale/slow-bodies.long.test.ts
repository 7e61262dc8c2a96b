// Request bodies that never finish must affect only the clients that send them.

import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { expect } from 'vitest';
import { atScale, measure, type Site } from './scale.ts';

const MIB = 2 ** 20;
const BODY_BYTES = 4 * MIB;
const BODIES = 140;
const TINY_CHUNKS = 50_000;

atScale('bodies without an end', {}, async (site) => {
  const part = Buffer.from(`{"key":"${'a'.repeat(BODY_BYTES - 100)}`);
  const held: Socket[] = [];
  await measure(site, `${BODIES} of ${BODY_BYTES / MIB} MiB`, async () => {
    for (let i = 0; i < BODIES; i++) {
      const socket = await begin(site, '/v3/kv/range', `Content-Length: ${BODY_BYTES}`);
      held.push(socket);
      await write(socket, part);
    }
    // Others are served, and also when what they send is large.
    const value = Buffer.alloc(MIB, 'v').toString('base64');
    const answer = await fetch(`http://${site.member.endpoint}/v3/kv/put`, {
      method: 'POST',
      body: JSON.stringify({ key: 'YQ==', value }),
    });
    expect([answer.status, await answer.text()]).toEqual([200, expect.stringContaining('header')]);
  });
  for (const socket of held) socket.destroy();

  await measure(site, `one of ${TINY_CHUNKS} tiny chunks`, async () => {
    const socket = await begin(site, '/v3/watch', 'Transfer-Encoding: chunked');
    const beginning = Buffer.from(`{"${'a'.repeat(3_800_000 - 2)}`);
    await write(socket, `${beginning.length.toString(16)}\r\n`);
    await write(socket, beginning);
    const thousand = `\r\n1\r\na`.repeat(1000);
    for (let i = 0; i < TINY_CHUNKS / 1000; i++) {
      await write(socket, thousand);
      await site.api.must('KV/Range', { key: Buffer.from('a') });
    }
    const end = '":1,"create_request":{"key":"YQ=="}}';
    await write(socket, `\r\n${end.length.toString(16)}\r\n${end}\r\n`);
    expect(await answerOn(socket)).toContain('"created":true');
    socket.destroy();
  });
});

async function begin({ member }: Site, path: string, length: string): Promise<Socket> {
  const [host = '', port] = member.endpoint.split(':');
  const socket = connect(Number(port), host);
  socket.on('error', () => {});
  await once(socket, 'connect');
  socket.write(`POST ${path} HTTP/1.1\r\nHost: x\r\n${length}\r\n\r\n`);
  return socket;
}

/** The beginning of it; '' when the connection is closed without one, as etcd does here. */
function answerOn(socket: Socket): Promise<string> {
  return new Promise((done) => {
    socket.once('data', (bytes) => done(String(bytes)));
    socket.once('close', () => done(''));
    if (socket.destroyed) done('');
  });
}

/** Resolves when the bytes are written, or the write has failed. */
function write(socket: Socket, bytes: string | Buffer): Promise<void> {
  return new Promise((done) => {
    socket.write(bytes, () => done());
  });
}
