/**
 * Refuses settings that ask for certificates which a listener would not check. etcd starts with
 * them, and admits callers that they were meant to keep out.
 */

import { type FlagName, type Settings, settingName } from './flags.ts';
import { splitUrl } from './url.ts';

const PORTS = [
  {
    prefix: '',
    caFile: 'trusted-ca-file',
    checks: [
      'client-cert-auth',
      'client-crl-file',
      'client-cert-allowed-cn',
      'client-cert-allowed-hostname',
    ],
    listeners: ['listen-client-urls', 'listen-client-http-urls'],
  },
  {
    prefix: 'peer-',
    caFile: 'peer-trusted-ca-file',
    checks: [
      'peer-client-cert-auth',
      'peer-crl-file',
      'peer-cert-allowed-cn',
      'peer-cert-allowed-hostname',
    ],
    listeners: ['listen-peer-urls'],
  },
] as const;

const MOVING_TO_TLS =
  'To move a running cluster to TLS, finish each step on every member before the next: ' +
  '(1) add an https URL on another port to --listen-peer-urls, together with --peer-cert-file, ' +
  '--peer-key-file and --peer-trusted-ca-file, but no other check of certificates; ' +
  '(2) run "etcdctl member update" with that URL; ' +
  '(3) remove the http URL, advertise the https URL, and add the other checks';

/** Returns the error for the first such setting, or null. */
export function uncheckedCertificateError(config: Settings): string | null {
  return portError(config, PORTS[0]) ?? portError(config, PORTS[1]);
}

function portError(config: Settings, port: (typeof PORTS)[number]): string | null {
  const { prefix, caFile, checks, listeners } = port;
  const isSet = (name: FlagName): boolean => [config[settingName(name)]].flat().some(Boolean);
  const demand = [...checks, caFile].find(isSet);
  if (demand === undefined) return null;
  if (isSet(`${prefix}auto-tls`) && !isSet(`${prefix}cert-file`)) {
    return (
      `--${prefix}auto-tls checks no certificates, so --${demand} would have no effect: ` +
      `set --${prefix}cert-file and --${prefix}key-file instead, or remove --${demand}`
    );
  }
  if (!isSet(caFile)) return `--${demand} needs --${caFile}, the CA that issues the certificates`;
  // The peers' CA also verifies the members that this one dials. So a cluster that moves to TLS
  // needs it while its members listen on both schemes.
  const isMovingToTls =
    demand === 'peer-trusted-ca-file' && config.listenPeerUrls.some((url) => splitUrl(url).secure);
  if (isMovingToTls) return null;
  for (const listener of listeners) {
    const open = (config[settingName(listener)] as readonly string[]).find(isOpenToNetwork);
    if (open === undefined) continue;
    return (
      `--${demand} cannot protect ${open} in --${listener}: ` +
      `use https or a loopback address there, or remove --${demand}` +
      (prefix === 'peer-' ? `. ${MOVING_TO_TLS}` : '')
    );
  }
  return null;
}

function isOpenToNetwork(url: string): boolean {
  const { scheme, host } = splitUrl(url);
  return scheme === 'http' && !/^(localhost|(::ffff:)?127\.[\d.]+|::1)$/i.test(host);
}
