/** Builds HTML and XML, escaping all inserted text. */

/** Characters that XML forbids, and bidirectional controls, which would reorder the text. */
const UNPRINTABLE = /(?![\t\n\r])[\p{Cc}\p{Cs}\ufffe\uffff\u202a-\u202e\u2066-\u2069]/gu;

export function escaped(text: string): string {
  return text.replace(UNPRINTABLE, '\ufffd').replace(/[&<>"']/g, (c) => `&#${c.charCodeAt(0)};`);
}

export interface Markup {
  readonly markup: string;
}

type Part = string | number | Markup | readonly Part[];

/** A template tag that escapes every value except the results of other templates. */
export function html(literals: TemplateStringsArray, ...parts: readonly Part[]): Markup {
  return { markup: String.raw({ raw: literals }, ...parts.map(markupOf)) };
}

function markupOf(part: Part): string {
  if (typeof part !== 'object') return escaped(String(part));
  return 'markup' in part ? part.markup : part.map(markupOf).join('');
}
