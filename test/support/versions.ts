// Orders versions by their numbers, so that 0.10.0 comes after 0.9.0.

/** The result is negative if `a` is older. Both may have the same text before the version. */
export function compareVersions(a: string, b: string): number {
  return a.localeCompare(b, 'en', { numeric: true });
}
