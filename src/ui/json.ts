/**
 * Pretty-prints JSON by changing only the whitespace between tokens, so that 64-bit numbers keep
 * their digits and duplicate names are preserved.
 */

const TOKEN = /"(?:[^"\\]|\\.)*"|[[\]{},:]|[^\s[\]{},:"]+/g;
const STEP = '  ';

/** Returns the indented text, or null if it is not a JSON object or array. */
export function indented(text: string): string | null {
  if (!/^\s*[[{]/.test(text) || !isJson(text)) return null;
  let depth = 0;
  let before = '';
  let result = '';
  const line = (): string => `\n${STEP.repeat(depth)}`;
  for (const [token] of text.matchAll(TOKEN)) {
    const closes = token === '}' || token === ']';
    const isEmpty = closes && (before === '{' || before === '[');
    if (closes) depth--;
    if (!isEmpty && (closes || before === '{' || before === '[' || before === ','))
      result += line();
    result += token === ':' ? ': ' : token;
    if (token === '{' || token === '[') depth++;
    before = token;
  }
  return result;
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

interface Token {
  readonly kind: 'name' | 'text' | 'other' | null;
  readonly text: string;
}

/** Splits JSON into tokens for syntax highlighting. Uncoloured text has the kind `null`. */
export function tokensOf(json: string): readonly Token[] {
  const tokens: Token[] = [];
  let at = 0;
  for (const match of json.matchAll(
    /"(?:[^"\\\n]|\\.)*"(:)?|\b(?:true|false|null)\b|-?\d[\d.eE+-]*/g,
  )) {
    const [found, colon] = match;
    const text = colon === undefined ? found : found.slice(0, -1);
    if (match.index > at) tokens.push({ kind: null, text: json.slice(at, match.index) });
    const kind = colon !== undefined ? 'name' : text.startsWith('"') ? 'text' : 'other';
    tokens.push({ kind, text });
    at = match.index + text.length;
  }
  tokens.push({ kind: null, text: json.slice(at) });
  return tokens;
}
