/** A member's TLS configuration for listeners and peer connections, and its startup log lines. */

import type { Boundary } from '../base/boundary.ts';
import type { Settings } from '../config/flags.ts';
import { goQuote } from '../config/go-text.ts';
import { splitUrl } from '../config/url.ts';
import type { Log } from '../log/log.ts';
import { fairQueue } from '../platform/clock.ts';
import { nameLookup } from '../platform/name-lookup.ts';
import { ListenError } from '../server/front/listener.ts';
import { realTimeMs } from '../tls/certificate.ts';
import { unknownSuite } from '../tls/cipher-suites.ts';
import { ClientTls } from '../tls/client-tls.ts';
import { TlsError } from '../tls/material.ts';
import { ServerTls } from '../tls/server-tls.ts';
import { clientTls, describe, hasCertificate, peerTls, type TlsInfo } from '../tls/tls-info.ts';

/** Each TLS configuration is created on first use. Unusable files throw a `TlsError`. */
export interface Security {
  readonly forClients: () => ServerTls;
  readonly forMetrics: () => ServerTls;
  readonly forPeers: () => ServerTls;
  /** The TLS configuration for dialing peers. */
  readonly toPeers: () => ClientTls;
  readonly certificateFiles: () => readonly string[];
  /**
   * `logPeerSettings` and `logClientSettings` log the TLS settings of the peer and the client
   * listeners at startup. Each is called just before those listeners are opened.
   */
  readonly logPeerSettings: () => void;
  readonly logClientSettings: () => void;
}

interface SecurityOptions {
  readonly log: Log;
  readonly boundary: Boundary;
  readonly inMemory: boolean;
}

/** With `--auto-tls` or `--peer-auto-tls`, missing certificates are generated on first use. */
export function openSecurity(config: Settings, given: SecurityOptions): Security {
  const { log, boundary, inMemory } = given;
  const now = realTimeMs;
  // As in etcd, self-signed certificates for peers are generated only when the peer listeners open,
  // and those for clients when the client listeners open. `once` defers the work until then.
  const options = { inMemory, nowMs: now() };
  const peer = once(() => peerTls(config, log, options));
  const client = once(() => clientTls(config, log, options));
  const serverTls = (info: TlsInfo, endpoint: 'client' | 'peer', checksSource: boolean) =>
    new ServerTls({
      info,
      endpoint,
      checksSource,
      log,
      boundary,
      fairQueue,
      now,
      resolver: nameLookup,
    });
  return {
    forClients: once(() => serverTls(client(), 'client', false)),
    forMetrics: once(() => serverTls(client(), 'client', !client().skipClientSanVerify)),
    forPeers: once(() => {
      if (!hasCertificate(peer())) throw withoutCertificate(config);
      return serverTls(peer(), 'peer', !peer().skipClientSanVerify);
    }),
    toPeers: once(() => new ClientTls(peer(), { log, now })),
    certificateFiles() {
      const files = [client(), peer()].flatMap((info) => [
        info.certFile,
        info.clientCertFile,
        info.trustedCaFile,
      ]);
      return [...new Set(files)].filter((file) => file !== '');
    },
    logPeerSettings() {
      const unknown = unknownSuite(config.cipherSuites);
      if (unknown !== null) throw new TlsError(`unexpected TLS cipher suite ${goQuote(unknown)}`);
      logPeerTls(config, log, peer());
    },
    logClientSettings: () => logClientTls(config, log, client()),
  };
}

function once<T>(make: () => T): () => T {
  let made: { readonly value: T } | null = null;
  return () => {
    made ??= { value: make() };
    return made.value;
  };
}

function withoutCertificate(config: Settings): ListenError {
  const url = config.listenPeerUrls.find((text) => splitUrl(text).secure) ?? '';
  const reason = 'KeyFile and CertFile are not presented';
  return new ListenError(`cannot listen on TLS for ${splitUrl(url).address}: ${reason}`);
}

function logPeerTls(config: Settings, log: Log, peer: TlsInfo): void {
  if (hasCertificate(peer)) logStart(config, log, 'peer', peer);
  for (const url of config.listenPeerUrls) {
    if (splitUrl(url).scheme !== 'http') continue;
    const field = { 'peer-url': url };
    if (hasCertificate(peer)) {
      log.warn(
        'scheme is HTTP while key and cert files are present; ignoring key and cert files',
        field,
      );
    }
    if (peer.clientCertAuth) {
      log.warn(
        'scheme is HTTP while --peer-client-cert-auth is enabled; ' +
          'ignoring client cert auth for this URL',
        field,
      );
    }
  }
}

function logClientTls(config: Settings, log: Log, client: TlsInfo): void {
  for (const url of [...config.listenClientUrls, ...config.listenClientHttpUrls]) {
    if (splitUrl(url).secure) continue;
    const field = { 'client-url': url };
    if (hasCertificate(client)) {
      log.warn(
        'scheme is http or unix while key and cert files are present; ignoring key and cert files',
        field,
      );
    }
    if (client.clientCertAuth) {
      log.warn(
        'scheme is http or unix while --client-cert-auth is enabled; ' +
          'ignoring client cert auth for this URL',
        field,
      );
    }
  }
  if (hasCertificate(client)) logStart(config, log, 'client', client);
}

function logStart(config: Settings, log: Log, side: 'client' | 'peer', info: TlsInfo): void {
  log.info(`starting with ${side} TLS`, {
    'tls-info': describe(info),
    'cipher-suites': config.cipherSuites,
  });
}
