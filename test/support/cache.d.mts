/** The cache directory: ETCD_TEST_CACHE, or the system's temporary directory. */
export const CACHE: string;
/**
 * The path of a file or directory in the cache. If it is missing, `create` writes it at a path in
 * an empty scratch directory, from where it is renamed: an interrupted build is never used.
 */
export function cached(name: string, create: (path: string) => Promise<void>): Promise<string>;
