import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { type ConnectionOptions, connect as connectTls, type TLSSocket } from 'node:tls';
import { afterEach, beforeEach } from 'vitest';
import { FairQueue } from '../../src/base/flow/fair-queue.ts';
import { createLog } from '../../src/log/lines.ts';
import { type Protocols, ServerTls, type ServerTlsOptions } from '../../src/tls/server-tls.ts';
import { NO_TLS, type TlsInfo } from '../../src/tls/tls-info.ts';
import { Authority, type Certificate } from './certificates.ts';
import { quietBoundary } from './unexpected.ts';

export let authority: Authority;
export let own: Certificate;
export let server: Server;
export let clients: Socket[];
export let lines: Record<string, unknown>[];
let onLine: () => void;
export let accepted: string[];

beforeEach(() => {
  authority = new Authority();
  own = authority.issue({ commonName: 'server' });
  clients = [];
  lines = [];
  accepted = [];
  onLine = () => undefined;
});

afterEach(async () => {
  for (const client of clients) client.destroy();
  if (server?.listening) await new Promise((resolve) => server.close(resolve));
});

export const log = createLog({
  level: 'debug',
  format: 'json',
  outputs: ['default'],
  write(line) {
    lines.push(JSON.parse(line));
    onLine();
  },
});

export const infoOf = (more: Partial<TlsInfo> = {}): TlsInfo => ({
  ...NO_TLS,
  certFile: own.certFile,
  keyFile: own.keyFile,
  trustedCaFile: authority.certFile,
  minVersion: 'TLS1.2',
  ...more,
});

export interface Given extends Partial<Omit<ServerTlsOptions, 'info'>> {
  readonly info?: Partial<TlsInfo>;
  readonly protocols?: Protocols;
}

/** A server that sends "hello" and the common name to each accepted client. */
export async function serve(given: Given = {}): Promise<ServerTls> {
  const { info, protocols = ['http/1.1', 'h2'], ...rest } = given;
  const tls = new ServerTls({
    info: infoOf(info),
    endpoint: 'client',
    checksSource: false,
    log,
    boundary: quietBoundary(),
    fairQueue: new FairQueue({ monotonic: () => performance.now(), defer: setImmediate }),
    now: Date.now,
    ...rest,
  });
  server = createServer({ pauseOnConnect: true }, (raw) => {
    clients.push(raw);
    raw.on('error', () => undefined);
    tls.accept(raw, protocols, (socket, commonName) => {
      accepted.push(commonName);
      socket.end(`hello ${commonName}`);
    });
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return tls;
}

export const port = (): number => (server.address() as AddressInfo).port;

/** Returns the server's greeting for this client certificate, or an error code. */
export async function answer(
  cert: Certificate | null,
  more: ConnectionOptions = {},
): Promise<string> {
  const socket = connectTls({
    host: '127.0.0.1',
    port: port(),
    ca: authority.cert,
    ...(cert === null ? {} : { cert: cert.cert, key: cert.key }),
    ...more,
  });
  return heard(socket);
}

export function heard(socket: Socket | TLSSocket): Promise<string> {
  clients.push(socket);
  let text = '';
  return new Promise((resolve) => {
    socket.on('data', (chunk: Buffer) => {
      text += chunk.toString();
    });
    socket.on('error', (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message));
    socket.on('close', () => resolve(text));
  });
}

export function plain(bytes: string | Buffer): Socket {
  const socket = connect(port(), '127.0.0.1');
  clients.push(socket);
  socket.on('error', () => undefined);
  socket.write(bytes);
  return socket;
}

/** Also when it was reset, since the client may have been writing. */
export function closed(socket: Socket): Promise<void> {
  return new Promise((resolve) => socket.once('close', () => resolve()));
}

/** The next line that says that a connection was rejected. */
export async function rejection(): Promise<Record<string, unknown>> {
  for (;;) {
    const found = lines.find(({ msg }) => String(msg).startsWith('rejected connection'));
    if (found !== undefined) return found;
    await new Promise<void>((resolve) => {
      onLine = resolve;
    });
  }
}
