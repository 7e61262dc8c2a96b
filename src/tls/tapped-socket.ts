/**
 * A TLS socket whose encrypted bytes pass through JavaScript. Given a `net.Socket` itself, Node
 * would read from it in native code.
 */

import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import type { TLSSocket } from 'node:tls';

const transports = new WeakMap<Socket, Socket>();

/**
 * The properties and methods that a tapped socket forwards to its raw socket. The descriptors are
 * shared, so that all tapped sockets have the same V8 shape.
 */
const FORWARDED: PropertyDescriptorMap = {};
for (const side of ['local', 'remote'] as const) {
  for (const name of [`${side}Address`, `${side}Port`, `${side}Family`] as const) {
    FORWARDED[name] = {
      get(this: Socket) {
        return transports.get(this)?.[name];
      },
    };
  }
}
for (const name of ['ref', 'unref', 'setNoDelay', 'setKeepAlive'] as const) {
  FORWARDED[name] = {
    value(this: Socket, ...args: []) {
      transports.get(this)?.[name](...args);
      return this;
    },
  };
}

/** Returns a TLS socket over `raw`, created by `secure`, with a JavaScript stream between them. */
export function tapped(raw: Socket, secure: (transport: Duplex) => TLSSocket): TLSSocket {
  const transport = new Duplex({
    // Destroying the transport would discard data that is decrypted but not yet delivered.
    autoDestroy: false,
    read: () => void raw.resume(),
    // A failed write is reported by the `error` event of `raw`.
    write: (chunk, _, done) => void raw.write(chunk, (error) => error ?? done()),
    writev(chunks, done) {
      raw.write(Buffer.concat(chunks.map(({ chunk }) => chunk)), (error) => error ?? done());
    },
    final: (done) => void raw.end(() => done()),
    destroy(error, done) {
      raw.destroy();
      done(error);
    },
  });
  const socket = Object.defineProperties(secure(transport), FORWARDED);
  transports.set(socket, raw);
  socket.allowHalfOpen = raw.allowHalfOpen;
  raw.allowHalfOpen = true;
  // Safety: after a handshake error Node keeps processing the chunk, and throws if that yields
  // data. So feed it one record at a time during the handshake, and nothing after an error.
  let split = recordSplitter();
  socket.once('secure', () => {
    split = (chunk) => [chunk];
  });
  transport.on('data', () => socket.destroyed && transport.pause());
  raw.on('data', (chunk: Buffer) => {
    for (const part of split(chunk)) if (!socket.destroyed && !transport.push(part)) raw.pause();
  });
  raw.on('end', () => transport.push(null));
  raw.on('error', (error) => socket.destroy(error));
  raw.on('close', () => (raw.readableEnded && raw.writableFinished) || socket.destroy());
  if (raw.destroyed) socket.destroy();
  return socket;
}

/** Cuts the chunks of one stream wherever a TLS record ends. */
function recordSplitter(): (chunk: Buffer) => Iterable<Buffer> {
  const header = Buffer.alloc(5);
  let seen = 0;
  return function* (chunk) {
    for (let at = 0; at < chunk.length;) {
      if (seen < header.length) chunk.copy(header, seen, at);
      // If the chunk ends inside the header, `length` is wrong. That is harmless: it is at least
      // the header's size, so `part` is still the rest of the chunk.
      const length = header.length + header.readUInt16BE(3);
      const part = chunk.subarray(at, at + length - seen);
      at += part.length;
      seen = (seen + part.length) % length;
      yield part;
    }
  };
}
