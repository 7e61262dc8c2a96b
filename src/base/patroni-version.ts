/** Tells apart the versions of Patroni, for the lab and for the server's hints. */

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
