/** A cache of labelled metric series, which saves a lookup by labels for every request. */

/** Caches one series per request kind and outcome, with etcd's labels. */
export function perKind<I>(
  make: (label: string, success: string) => I,
): (kind: string, ok: boolean) => I {
  const made = (ok: boolean) => {
    const known = new Map<string, I>();
    const create = (kind: string): I =>
      make(kind.slice(0, 1).toUpperCase() + kind.slice(1), String(ok));
    return (kind: string): I => known.getOrInsertComputed(kind, create);
  };
  const succeeded = made(true);
  const failed = made(false);
  return (kind, ok) => (ok ? succeeded : failed)(kind);
}
