/**
 * A trace collector that accepts most exports. Sometimes it sends an undecodable error, does not
 * respond, or closes the connection. None of that may affect the member.
 */

import { createServer, type ServerHttp2Stream } from 'node:http2';
import type { AddressInfo } from 'node:net';

export interface Collector {
  readonly address: string;
  readonly taken: number;
  close(): void;
}

const ODD = ['refuse', 'silence', 'reset', 'hang up'] as const;
/** One in this many exports fails. */
const ODD_EVERY = 5;

export async function startCollector(): Promise<Collector> {
  let exports = 0;
  const server = createServer();
  const sessions = new Set<{ destroy(): void }>();
  server.on('session', (session) => {
    sessions.add(session);
    session.on('error', () => undefined);
    session.on('close', () => sessions.delete(session));
  });
  server.on('stream', (stream: ServerHttp2Stream) => {
    const turn = exports++;
    const odd = turn % ODD_EVERY === 0 ? ODD[(turn / ODD_EVERY) % ODD.length] : null;
    stream.on('error', () => undefined);
    stream.resume();
    stream.once('end', () => {
      if (odd === 'silence') return;
      if (odd === 'reset') stream.close(2);
      else if (odd === 'hang up') stream.session?.destroy();
      else {
        const trailers =
          odd === 'refuse'
            ? { 'grpc-status': '14', 'grpc-message': 'not 100% there %' }
            : { 'grpc-status': '0' };
        stream.respond({ ':status': 200, 'content-type': 'application/grpc', ...trailers });
        stream.end();
      }
    });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    get taken() {
      return exports;
    },
    close() {
      for (const session of sessions) session.destroy();
      server.close();
    },
  };
}
