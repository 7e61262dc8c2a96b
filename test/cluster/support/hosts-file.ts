// Gives a process its own /etc/hosts, in a mount namespace.

/** The start of a command line that runs the rest of it, in the same process, with that file. */
export function withHostsFile(path: string): readonly string[] {
  return ['unshare', '--mount', 'sh', '-c', 'mount --bind "$0" /etc/hosts && exec "$@"', path];
}
