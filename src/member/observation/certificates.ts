/** Reports when the certificates and CAs in the TLS files of a member or proxy expire. */

import { readPem } from '../../config/pem.ts';
import type { Log } from '../../log/log.ts';
import type { certificateExpiryGauge } from '../../metrics/server-families.ts';
import { realTimeMs } from '../../tls/certificate.ts';
import { FileBacked, TlsError } from '../../tls/material.ts';
import type { ParsedCertificate } from '../../tls/parsed-certificate.ts';
import { certificatesIn, Trust } from '../../tls/trust.ts';

const DAY_MS = 86_400_000;
const NOTICE_MS = 30 * DAY_MS;

export interface CertificateExpiry {
  readonly setGauge: (gauge: ReturnType<typeof certificateExpiryGauge>) => void;
  /** Warns at most once a day. */
  readonly check: () => void;
}

/** The program follows changes of the `reloaded` files, and uses the `fixed` ones as they are now. */
export function observeCertificates(
  log: Log,
  reloaded: readonly string[],
  fixed: readonly string[] = [],
): CertificateExpiry {
  // A file of both kinds counts as fixed, since its first certificates stay in use.
  const readers = [...new Set([...reloaded, ...fixed])].map((file) => {
    const read = readerOf(file);
    const first = fixed.includes(file) ? read() : null;
    return { file, read: () => first ?? read() };
  });
  const current = () =>
    readers.flatMap(({ file, read }) =>
      read().map(({ commonName, notAfter }, i) => ({
        labels: { file, position: `${i + 1}`, common_name: commonName },
        notAfter,
      })),
    );
  const setGauge: CertificateExpiry['setGauge'] = (gauge) => {
    gauge.clear();
    for (const { labels, notAfter } of current()) gauge.with(labels).set(notAfter / 1000);
  };
  let warnedMs = Number.NEGATIVE_INFINITY;
  const check = (): void => {
    const nowMs = realTimeMs();
    if (nowMs - warnedMs < DAY_MS) return;
    for (const { labels, notAfter } of current()) {
      if (notAfter - nowMs > NOTICE_MS) continue;
      warnedMs = nowMs;
      log.warn(notAfter < nowMs ? 'certificate has expired' : 'certificate expires soon', {
        file: labels.file,
        'common-name': labels.common_name,
        'not-after': new Date(notAfter).toISOString(),
      });
    }
  };
  return { setGauge, check };
}

/** While a file is unreadable or has no certificate, its previous ones are reported. */
function readerOf(path: string): () => readonly ParsedCertificate[] {
  const file = new FileBacked(
    [path],
    ([pem]) => new Trust(certificatesIn(readPem(pem ?? '').blocks)),
  );
  let known: readonly ParsedCertificate[] = [];
  return () => {
    try {
      const { certificates } = file.get();
      if (certificates.length > 0) known = certificates;
    } catch (error) {
      if (!(error instanceof TlsError)) throw error;
    }
    return known;
  };
}
