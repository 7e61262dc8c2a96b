/** Recognizes Patroni and tells its versions apart, for the lab and for the server. */

/** The version in the User-Agent of Patroni and patronictl, or `null` for any other client. */
export function patroniVersionOf(userAgent: string | null | undefined): string | null {
  return /^Patroni\/([\d.]{1,16})/.exec(userAgent ?? '')?.[1] ?? null;
}

export const isOlder = (version: string, than: string): boolean =>
  version.localeCompare(than, 'en', { numeric: true }) < 0;

/**
 * Whether this Patroni lists members and renews leases without a valid token, which etcd 3.7
 * refuses. Three of its branches have the fix.
 */
export function needsOlderEtcd(version: string): boolean {
  if (version.startsWith('3.3.')) return isOlder(version, '3.3.9');
  return isOlder(version, version.startsWith('4.0.') ? '4.0.8' : '4.1.1');
}
