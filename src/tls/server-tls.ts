/**
 * The server's half of TLS: turns accepted connections into secure ones, and says no.
 *
 * Node has no hook for verifying a certificate during the handshake, so that is done after it, and
 * nothing is read from a connection until then. The number and the time of handshakes are bounded.
 *
 * Safety: the answer to a client's first message takes a millisecond, with a long key five, and
 * OpenSSL gives it as soon as it has the message. So it gets that only when it is the connection's
 * turn: a thousand clients may have said hello at once.
 */

import type { X509Certificate } from 'node:crypto';
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { must } from '../base/assert.ts';
import type { Boundary } from '../base/boundary.ts';
import { limits } from '../base/limits.ts';
import type { Receiving } from '../base/receiving.ts';
import { peerName } from '../h2/peer-name.ts';
import type { Log, LogFields } from '../log/log.ts';
import { commonNameOf, namesOf, type Resolver, sourceProblem } from './certificate.ts';
import { chainProblem } from './chain.ts';
import { ClientHello } from './client-hello.ts';
import { chainVerdict, handshakeError, WRONG_ISSUER } from './go-errors.ts';
import { FileBacked, Material, TlsError, trustOf } from './material.ts';
import { acceptTls, type Presented, takePresented } from './presented.ts';
import { allowedProblem, settingsProblem, type TlsInfo } from './tls-info.ts';
import type { Trust } from './trust.ts';
import { DerError, revokedSerials, serialKey } from './x509.ts';

export interface ServerTlsOptions {
  readonly info: TlsInfo;
  readonly endpoint: 'client' | 'peer';
  /** Whether certificates must be of the address from which they come. */
  readonly checksSource: boolean;
  readonly log: Log;
  readonly boundary: Boundary;
  readonly receiving: Pick<Receiving, 'newcomer' | 'take'>;
  /** Milliseconds since the epoch. */
  readonly now: () => number;
  /** For `checksSource`. Without it, only the IP addresses in a certificate can match. */
  readonly resolver?: Resolver;
  readonly handshakeMsMax?: number;
  readonly handshakesMax?: number;
}

/** What a protocol is offered to clients that ask which there are, the first one they know. */
export type Protocols = readonly ('http/1.1' | 'h2')[];

/** `commonName` is that of the client's certificate where it makes a user, otherwise ''. */
type OnSecure = (socket: TLSSocket, commonName: string) => void;

const NO_RESOLVER: Resolver = { names: async () => [], addresses: async () => [] };

export class ServerTls {
  readonly #options: ServerTlsOptions;
  readonly #material: Material;
  readonly #revoked: FileBacked<ReadonlySet<string>> | null;
  readonly #demandsCertificate: boolean;
  /** The one that has waited longest is the first. */
  readonly #underWay = new Set<Handshake>();
  /**
   * Clients that wait for an answer to their hello. The latest is answered first: among a thousand
   * it is the one that still has patience, and all would lose theirs if they were served in order.
   */
  readonly #hellos: (() => void)[] = [];

  /** Throws a `TlsError` with Go's text when the settings or their files do not work. */
  constructor(options: ServerTlsOptions) {
    const { info, log } = options;
    const problem = settingsProblem(info);
    if (problem !== null) throw new TlsError(problem);
    this.#options = options;
    this.#material = new Material(info, 'server', log);
    // Their files are looked at before anybody connects, as in etcd.
    if (info.clientCertFile !== '') new Material(info, 'client', log);
    this.#demandsCertificate = info.trustedCaFile !== '' || info.clientCertAuth;
    this.#revoked =
      info.crlFile === ''
        ? null
        : new FileBacked([info.crlFile], ([file]) => revokedSerials(file ?? Buffer.alloc(0)));
  }

  /** Takes over an accepted connection; ends it when it does not become secure. */
  accept(raw: Socket, protocols: Protocols, onSecure: OnSecure): void {
    const remoteName = peerName(raw);
    const handshake = new Handshake(raw, remoteName, {
      log: this.#options.log,
      endpoint: this.#options.endpoint,
      onEnd: () => this.#underWay.delete(handshake),
    });
    this.#underWay.add(handshake);
    const [oldest] = this.#underWay;
    const atOnceMax = this.#options.handshakesMax ?? limits.tlsHandshakesMax;
    if (this.#underWay.size > atOnceMax) oldest?.refuse('too many handshakes');
    const { receiving, handshakeMsMax = limits.tlsHandshakeMsMax } = this.#options;
    handshake.awaitHello(handshakeMsMax, () => {
      const begin = (): void => this.#begin(handshake, protocols, onSecure);
      const { boundary } = this.#options;
      this.#hellos.push(() =>
        boundary.call('tls', begin, ({ message }) => handshake.refuse(message)),
      );
      receiving.take(receiving.newcomer(), () => this.#hellos.pop()?.());
    });
  }

  #begin(handshake: Handshake, protocols: Protocols, onSecure: OnSecure): void {
    if (handshake.isOver) return;
    let trust: Trust;
    try {
      const secureContext = this.#material.context();
      trust = must(trustOf(secureContext), 'the CAs of our own context');
      handshake.begin({ secureContext, demandsCertificate: this.#demandsCertificate, protocols });
    } catch (error) {
      if (!(error instanceof TlsError)) throw error;
      handshake.refuse(error.message);
      return;
    }
    handshake.onSecure((socket) =>
      this.#options.boundary.call(
        'tls',
        () => this.#judge(handshake, socket, trust, onSecure),
        () => socket.destroy(),
      ),
    );
  }

  async #judge(
    handshake: Handshake,
    socket: TLSSocket,
    trust: Trust,
    onSecure: OnSecure,
  ): Promise<void> {
    const presented = this.#demandsCertificate ? takePresented(socket) : null;
    const cert = presented?.[0];
    if (this.#demandsCertificate) {
      if (presented === null) return handshake.refuse("tls: client didn't provide a certificate");
      const problem = await this.#problem(presented, trust, socket);
      if (problem !== null) return handshake.refuse(problem, cert);
    }
    if (!handshake.succeed()) return;
    const isUser = this.#options.info.clientCertAuth && cert !== undefined;
    onSecure(socket, isUser ? commonNameOf(cert) : '');
  }

  /** What is wrong with a client's certificate, in etcd's order. */
  async #problem(presented: Presented, trust: Trust, socket: TLSSocket): Promise<string | null> {
    const { info, checksSource, now, resolver = NO_RESOLVER } = this.#options;
    const [cert] = presented;
    const invalid = chainProblem(presented, { trust, role: 'client', nowMs: now() });
    if (invalid !== null) return invalid;
    // After OpenSSL has tried a wrong issuer, Node fails the handshake unless its remainder has
    // already arrived. Always refusing is better than refusing at random.
    if (chainVerdict(socket)?.code === 'CERT_SIGNATURE_FAILURE') return WRONG_ISSUER;
    const notAllowed = allowedProblem(info, cert);
    if (notAllowed !== null) return notAllowed;
    if (checksSource && socket.remoteAddress !== undefined) {
      const foreign = await sourceProblem(cert, socket.remoteAddress, resolver);
      if (foreign !== null) return foreign;
    }
    return this.#revocation(presented);
  }

  /** etcd: every presented certificate counts, and an unreadable list refuses everybody. */
  #revocation(presented: Presented): string | null {
    if (this.#revoked === null) return null;
    let revoked: ReadonlySet<string>;
    try {
      revoked = this.#revoked.get();
    } catch (error) {
      if (error instanceof TlsError || error instanceof DerError) return error.message;
      throw error;
    }
    for (const cert of presented) {
      const serial = serialKey(cert.serialNumber);
      if (revoked.has(serial)) return `transport: certificate serial ${serial} revoked`;
    }
    return null;
  }
}

interface HandshakeOptions {
  readonly log: Log;
  readonly endpoint: 'client' | 'peer';
  readonly onEnd: () => void;
}

interface HandshakeTerms {
  readonly secureContext: ReturnType<Material['context']>;
  readonly demandsCertificate: boolean;
  readonly protocols: Protocols;
}

/** etcd: bytes of a message in a handshake; nobody's first one comes near it. */
const HELLO_BYTES_MAX = 65_536;

/** One connection from its first byte to its verdict, of which there is exactly one. */
class Handshake {
  readonly #raw: Socket;
  readonly #remoteName: string;
  readonly #options: HandshakeOptions;
  #socket: TLSSocket | null = null;
  #endsMs = Number.POSITIVE_INFINITY;
  #isOver = false;

  constructor(raw: Socket, remoteName: string, options: HandshakeOptions) {
    this.#raw = raw;
    this.#remoteName = remoteName;
    this.#options = options;
  }

  get isOver(): boolean {
    return this.#isOver;
  }

  /** Calls `onHello` when there is something to answer, which is then unread again. */
  awaitHello(msMax: number, onHello: () => void): void {
    const raw = this.#raw;
    const hello = new ClientHello();
    const chunks: Buffer[] = [];
    let bytes = 0;
    this.#endsMs = performance.now() + msMax;
    const local = `${raw.localAddress}:${raw.localPort}`.replace(/^::ffff:/, '');
    const late = (): void => this.refuse(`read tcp ${local}->${this.#remoteName}: i/o timeout`);
    const onData = (chunk: Buffer): void => {
      chunks.push(chunk);
      bytes += chunk.length;
      const isComplete = hello.add(chunk);
      if (!isComplete && bytes > HELLO_BYTES_MAX) return this.refuse(tooLong(bytes));
      if (!isComplete) return;
      raw.off('data', onData);
      raw.pause();
      raw.unshift(Buffer.concat(chunks.splice(0)));
      onHello();
    };
    raw.setTimeout(msMax);
    raw.on('timeout', late);
    raw.on('close', () => this.refuse('EOF'));
    raw.on('data', this.#keepDeadline);
    raw.on('data', onData);
    raw.resume();
  }

  /** Received bytes restart a socket's timeout, but must not extend the handshake's. */
  readonly #keepDeadline = (): void => {
    this.#raw.setTimeout(Math.max(1, this.#endsMs - performance.now()));
  };

  begin({ secureContext, demandsCertificate, protocols }: HandshakeTerms): void {
    const socket = acceptTls(this.#raw, {
      secureContext,
      requestCert: demandsCertificate,
      rejectUnauthorized: demandsCertificate,
      ALPNProtocols: [...protocols],
    });
    this.#socket = socket;
    const onError = (error: Error): void => {
      this.refuse(handshakeError(error));
      socket.destroy();
    };
    socket.on('error', onError);
    // Errors of a connection that no TLS server owns are told by this event only.
    socket.on('_tlsError', onError);
  }

  onSecure(judge: (socket: TLSSocket) => void): void {
    const socket = this.#socket;
    // `secure` is when the handshake is done; its owner would be told by `secureConnection`.
    socket?.once('secure', () => judge(socket));
  }

  /** False when it had been refused before. */
  succeed(): boolean {
    if (this.#isOver) return false;
    this.#end();
    this.#raw.off('data', this.#keepDeadline).setTimeout(0);
    return true;
  }

  refuse(error: string, cert: X509Certificate | null = null): void {
    if (this.#isOver) return;
    this.#end();
    const { log, endpoint } = this.#options;
    const fields: LogFields = {
      'remote-addr': this.#remoteName,
      'server-name': serverName(this.#socket),
      ...(cert === null ? {} : certificateFields(cert)),
      error,
    };
    const msg = `rejected connection on ${endpoint} endpoint`;
    // Who looks whether a port is open says nothing.
    if (error === 'EOF') log.debug(msg, fields);
    else log.warn(msg, fields);
    this.#socket?.destroy();
    this.#raw.destroy();
  }

  #end(): void {
    this.#isOver = true;
    this.#options.onEnd();
  }
}

/** etcd: Go's words. */
function tooLong(bytes: number): string {
  const most = `maximum of ${HELLO_BYTES_MAX} bytes`;
  return `tls: handshake message of length ${bytes} bytes exceeds ${most}`;
}

function certificateFields(cert: X509Certificate): LogFields {
  const { ipAddresses, dnsNames } = namesOf(cert);
  return { 'ip-addresses': ipAddresses, 'dns-names': dnsNames };
}

function serverName(socket: TLSSocket | null): string {
  const { servername } = (socket ?? {}) as { readonly servername?: string | false | null };
  return typeof servername === 'string' ? servername : '';
}
