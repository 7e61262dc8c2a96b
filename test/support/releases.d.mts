/** The released versions, oldest first. */
export const RELEASES: readonly string[];
export const PREVIOUS_RELEASE: string;
/** The commit of a released version. A commit stands for itself, and any other version throws. */
export function commitOf(name: string): string;
/**
 * The directory of a release or commit, with its node_modules and dist; do not write to it. The
 * first call needs git history and the npm registry, and rejects without them.
 */
export function builtRelease(name: string): Promise<string>;
