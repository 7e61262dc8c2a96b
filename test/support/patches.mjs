// Plants bugs: changes source text while a bundler or Vitest loads it, never on disk.

/**
 * @param {readonly import('./patches.mjs').Patch[]} patches
 * @param {Set<import('./patches.mjs').Patch>} [applied]
 */
export function patching(patches, applied = new Set()) {
  return {
    name: 'patches',
    enforce: 'pre',
    /** @param {string} code @param {string} id */
    transform(code, id) {
      let text = code;
      for (const patch of patches) {
        if (!id.replaceAll('\\', '/').endsWith(patch.file)) continue;
        if (text.split(patch.from).length !== 2) {
          throw new Error(`"${patch.from}" does not occur exactly once in ${patch.file}`);
        }
        text = text.replace(patch.from, () => patch.to);
        applied.add(patch);
      }
      return text === code ? null : text;
    },
  };
}
