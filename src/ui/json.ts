/**
 * JSON for reading: only the space between its tokens changes, so a number of 64 bits keeps its
 * digits, and a name that is there twice stays so.
 */

const TOKEN = /"(?:[^"\\]|\\.)*"|[[\]{},:]|[^\s[\]{},:"]+/g;
const STEP = '  ';

/** `null`: the text is no JSON, or none that gains by it. */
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
    // Then it is text.
    return false;
  }
}

export interface Token {
  readonly kind: 'name' | 'text' | 'other' | null;
  readonly text: string;
}

/** For colours; `null` is for what needs none. */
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
