/** Node replaces bytes that are not UTF-8 with U+FFFD, so a program would act on another path. */

/** Returns an error text that names the first such argument or ETCD_ variable, or null. */
export function replacedBytesError(
  args: readonly string[],
  env: Readonly<Record<string, string | undefined>> = {},
): string | null {
  // Safety: the text omits the value, which may be a password.
  const found = [
    ...args.map((arg, i) => [`argument ${i + 1}`, arg]),
    ...Object.entries(env).filter(([name]) => name.startsWith('ETCD_')),
  ].find(([, value]) => value?.includes('\ufffd'));
  if (found === undefined) return null;
  return `${found[0]} is not UTF-8 or contains U+FFFD; rename such a path, or link to it`;
}
