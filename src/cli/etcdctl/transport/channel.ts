/**
 * etcdctl's gRPC channel, which speaks HTTP/2 on a plain socket with the server's parsers. It
 * avoids `node:http2` and grpc-js, which take longer to load than the rest of a command takes.
 */

import type { Stop } from '../../../base/ports.ts';
import { ClientError, type Peer } from '../../../client/errors.ts';
import type {
  Channel,
  ChannelOptions,
  ChannelStream,
  KeepAlive,
  Metadata,
  StreamListener,
} from '../../../client/runtime.ts';
import {
  type Address,
  addressOf,
  dialErrorText,
  lookupErrorText,
  peerOf,
} from '../../../client/transport/address.ts';
import { unaryOver } from '../../../client/transport/unary.ts';
import type { ShortLog } from '../../commands/log.ts';
import { Call } from './call.ts';
import { Dialer } from './dialer.ts';
import { PrefaceError, Session } from './session.ts';

const PRINTABLE = /^[ -~]*$/;

export class SocketChannel implements Channel {
  readonly #address: Address;
  readonly #options: ChannelOptions;
  readonly #dialer = new Dialer();
  readonly #log: Pick<ShortLog, 'warn'>;
  #keepAlive: KeepAlive;
  #session: Session | null = null;
  #connecting: Promise<void> | null = null;
  peer: Peer | null = null;

  constructor(url: string, options: ChannelOptions, log: Pick<ShortLog, 'warn'>) {
    const { tls, proxyEnv = {}, address } = options;
    this.#address = addressOf(url, tls !== undefined, proxyEnv, address);
    this.#options = options;
    this.#log = log;
    this.#keepAlive = options.keepAlive;
  }

  get isConnected(): boolean {
    return this.#session?.takesCalls === true;
  }

  async connect(): Promise<void> {
    if (this.isConnected) return;
    this.#connecting ??= this.#connect().finally(() => {
      this.#connecting = null;
    });
    return this.#connecting;
  }

  async #connect(): Promise<void> {
    const { firstHop, authority, host, isSecure, proxy } = this.#address;
    try {
      let socket = await this.#dialer.dial(firstHop);
      this.peer = peerOf(socket, isSecure);
      if (proxy !== null) {
        const { tunnelOn } = await import('../../../platform/http-tunnel.ts');
        await tunnelOn(socket, proxy, authority);
      }
      if (isSecure) {
        const { withSystemTrust } = await import('../../../tls/dial.ts');
        const { tlsHandshake } = await import('../../../client/transport/handshake.ts');
        if (socket.destroyed) throw new Error('closed before the handshake');
        socket = await tlsHandshake(socket, host, withSystemTrust(this.#options.tls ?? {}));
      }
      this.#session = new Session(socket, this.#keepAlive, () => this.#pingLessOften());
      await this.#session.ready;
    } catch (error) {
      const text = this.#problemOf(error as NodeJS.ErrnoException);
      throw new ClientError({ code: 'UNAVAILABLE', text, isUnsent: true });
    }
  }

  #problemOf(error: NodeJS.ErrnoException): string {
    if (error.syscall === 'getaddrinfo') return lookupErrorText(this.#address);
    const { message } = error;
    return error instanceof PrefaceError ? message : dialErrorText(this.#address, message);
  }

  #pingLessOften(): void {
    this.#keepAlive = { ...this.#keepAlive, intervalMs: 2 * this.#keepAlive.intervalMs };
    this.#log.warn('the server sent GOAWAY with too_many_pings; doubling the keepalive time');
  }

  unary(
    path: string,
    request: Uint8Array,
    metadata: Metadata,
    resolve: (response: Uint8Array) => void,
    reject: (error: ClientError) => void,
  ): Stop {
    return unaryOver(this, path, request, metadata, resolve, reject);
  }

  stream(path: string, metadata: Metadata, listener: StreamListener): ChannelStream {
    for (const [name, value] of Object.entries(metadata)) {
      if (!PRINTABLE.test(value)) throw new Error(`the ${name} has non-printable characters`);
    }
    const { authority, isSecure } = this.#address;
    const headers = Object.entries({
      ':method': 'POST',
      ':scheme': isSecure ? 'https' : 'http',
      ':path': `/${path}`,
      ':authority': authority,
      'content-type': 'application/grpc',
      te: 'trailers',
      ...metadata,
    });
    const { responseBytesMax = Number.POSITIVE_INFINITY } = this.#options;
    const call = new Call(listener, responseBytesMax, this.peer);
    call.start(this.#session, headers);
    return call;
  }

  close(): void {
    this.#dialer.close();
  }
}
