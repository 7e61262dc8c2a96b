/** Interprets the error of a program that did not start. */

/**
 * Whether `program` failed to start because no executable has its name. A search of PATH can also
 * fail with EACCES if PATH has an unreadable directory, or ENOTDIR if PATH's last entry is a file.
 */
export function isProgramMissing(program: string, { code }: NodeJS.ErrnoException): boolean {
  const isSearched = !program.includes('/');
  return code === 'ENOENT' || (isSearched && (code === 'EACCES' || code === 'ENOTDIR'));
}
