/** Recognizes Patroni and tells its versions apart, for the lab and for the server. */

/** The version in the User-Agent of Patroni and patronictl, or `null` for any other client. */
export function patroniVersionOf(userAgent: string | null | undefined): string | null {
  return /^Patroni\/([\d.]{1,16})/.exec(userAgent ?? '')?.[1] ?? null;
}

export const isOlder = (version: string, than: string): boolean =>
  version.localeCompare(than, 'en', { numeric: true }) < 0;

/** Whether this Patroni lacks a fix, given the first release with it of 3.3, of 4.0 and after. */
function lacks(version: string, in33: string, in40: string, later: string): boolean {
  if (version.startsWith('3.3.')) return isOlder(version, in33);
  return isOlder(version, version.startsWith('4.0.') ? in40 : later);
}

/**
 * Whether this Patroni lists members and renews leases without a valid token, which etcd 3.7
 * refuses.
 */
export const needsOlderEtcd = (version: string): boolean =>
  lacks(version, '3.3.9', '4.0.8', '4.1.1');

/** Whether this Patroni moves to another member after a 503 of the v3 API. */
export const leavesUnavailableMember = (version: string): boolean =>
  !lacks(version, '3.3.7', '4.0.6', '4.1.0');
