/** The files of --cert, --key and --cacert as TLS takes them. */

import { CommandError, Exit } from '../commands/command.ts';
import { Material, TlsError } from '../tls/material.ts';
import { hasCertificate, settingsProblem, type TlsInfo } from '../tls/tls-info.ts';
import type { ShortLog } from './log.ts';

export interface Secrets {
  readonly cert: string;
  readonly key: string;
  readonly cacert: string;
}

/** Throws Go's text for files that do not work. */
export function contextOf({ cert, key, cacert }: Secrets, log: ShortLog) {
  const info: TlsInfo = {
    certFile: cert,
    keyFile: key,
    trustedCaFile: cacert,
    clientCertFile: '',
    clientKeyFile: '',
    clientCertAuth: false,
    crlFile: '',
    allowedCns: [],
    allowedHostnames: [],
    skipClientSanVerify: false,
    cipherSuites: [],
    minVersion: '',
    maxVersion: '',
    selfSigned: false,
    inMemory: null,
  };
  try {
    const problem = hasCertificate(info) ? settingsProblem(info) : null;
    if (problem !== null) throw new TlsError(problem);
    return new Material(info, 'client', log).context();
  } catch (error) {
    if (!(error instanceof TlsError)) throw error;
    throw new CommandError(Exit.BAD_ARGS, error.message);
  }
}
