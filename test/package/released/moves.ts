// Where the releases moved their test files.

const MEDIUM = [
  ...['background-calls', 'call-log', 'calls-everywhere', 'confinement', 'dev', 'directory-lock'],
  ...['embed', 'embed-faults', 'embed-state', 'guide', 'loops', 'reserved-ports', 'resilience'],
  ...['rewind', 'run', 'runners', 'serve', 'simulate', 'v2'],
];

export function movedIn0_4(path: string): string {
  return path
    .replace(/^test\/(?=embed|runners|\w+-faults)/, 'test/kit/')
    .replace('test/maintenance', 'test/member/maintenance');
}

/** In 0.6.0, the directory says what a file tests, and the suffix which suite runs it. */
export function movedIn0_6(path: string): string {
  return path
    .replace('test/member/', 'test/server/')
    .replace('test/sim/', 'test/cluster/sim/')
    .replace('e2e/tls-cluster', 'cluster/tls-cluster')
    .replace('e2e/directory-lock', 'storage/directory-lock')
    .replace('test/e2e/', 'test/kit/')
    .replace(/kit\/client-faults|compat\/[\w-]+/, path.includes('compat') ? '$&.compat' : '$&.slow')
    .replace(new RegExp(`/(${MEDIUM.join('|')})(?=\\.test)`), '$&.medium');
}

export function movedIn0_10(path: string): string {
  return path.replace('tls-cluster.', 'tls-cluster.medium.').replace('.compat.', '.slow.');
}
