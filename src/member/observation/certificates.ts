/** Reports when the certificates and CAs in a member's TLS files expire. */

import { readPem } from '../../config/pem.ts';
import type { Log } from '../../log/log.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import { realTimeMs } from '../../tls/certificate.ts';
import { FileBacked, TlsError } from '../../tls/material.ts';
import type { ParsedCertificate } from '../../tls/parsed-certificate.ts';
import { certificatesIn, Trust } from '../../tls/trust.ts';

const DAY_MS = 86_400_000;
const NOTICE_MS = 30 * DAY_MS;

/** Sets the gauges on each scrape. Returns a check that warns at most once a day. */
export function observeCertificates(
  files: readonly string[],
  metrics: Metrics,
  log: Log,
): () => void {
  const readers = files.map((file) => ({ file, read: readerOf(file) }));
  const current = () =>
    readers.flatMap(({ file, read }) =>
      read().map(({ commonName, notAfter }, i) => ({
        labels: { file, position: `${i + 1}`, common_name: commonName },
        notAfter,
      })),
    );
  const { certificateExpiry } = metrics.server;
  metrics.onScrape(() => {
    certificateExpiry.clear();
    for (const { labels, notAfter } of current())
      certificateExpiry.with(labels).set(notAfter / 1000);
  });
  let warnedMs = Number.NEGATIVE_INFINITY;
  return () => {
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
