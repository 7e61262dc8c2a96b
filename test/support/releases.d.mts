/** The released commits, oldest first. */
export const RELEASES: readonly [
  'bc62f5b',
  '50064bc',
  'eefdbee',
  '6dedf14',
  '475e55d',
  '91097d9b',
  'd14580e0',
  'b4a94408',
];
export const NEWEST_RELEASE: (typeof RELEASES)[number];
/**
 * The directory of a commit's checkout with its node_modules and dist; do not write to it. The
 * first call needs git history and the npm registry, and rejects without them.
 */
export function builtRelease(commit: string): Promise<string>;
