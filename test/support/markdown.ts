// Extracts the code blocks of a page of the manual.

const FENCE = /^( *)```(\w*)\n(.*?)^\1```$/gms;

/** The fenced blocks of a page, also those in lists, and its second-level headings. */
export function blocksOf(page: string): { kind: string; text: string }[] {
  return [...page.matchAll(new RegExp(`${FENCE.source}|^## (.*?)$`, 'gms'))].map(
    ([, indent = '', kind = 'heading', code = '', title]) => ({
      kind,
      text: title ?? code.replace(new RegExp(`^${indent}`, 'gm'), ''),
    }),
  );
}

export function codeOf(page: string, language: string): string[] {
  return blocksOf(page).flatMap(({ kind, text }) => (kind === language ? [text] : []));
}

/** The first matching block. Throws if there is none, because an empty program would pass. */
export function firstCode(page: string, language: string, { after = '', containing = '' }): string {
  const rest = page.includes(after) ? page.slice(page.indexOf(after)) : '';
  const code = codeOf(rest, language).find((text) => text.includes(containing));
  if (code === undefined) throw new Error(`no ${language} block for "${after}${containing}"`);
  return code;
}

/** The commands of the first matching `console` block. */
export function commandsOf(page: string, where: Parameters<typeof firstCode>[2]): string[] {
  return firstCode(page, 'console', where).match(/(?<=^\$ ).*/gm) ?? [];
}

export function withoutCode(page: string): string {
  return page.replace(FENCE, '');
}
