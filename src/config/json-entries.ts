/**
 * The fast path for key files: a JSON object of strings and objects, or the same entries one per
 * line, as `export --format yaml` writes them. The YAML parser needs far more time and memory, and
 * `JSON.parse` on a whole file would hide duplicate keys and reorder numeric ones.
 */

import { type YamlEntry, YamlMapping, YamlNumber } from './yaml.ts';

const OPEN = /[ \t\r\n]*\{[ \t\r\n]*/y;
const CLOSE = /[ \t\r\n]*\}/y;
const COLON = /[ \t\r\n]*:[ \t\r\n]*/y;
const COMMA = /[ \t\r\n]*,[ \t\r\n]*/y;
const END = /[ \t\r\n]*$/y;
const YAML_LONG_KEY = /\? /y;
const YAML_COLON = /(\r?\n)?: /y;
const YAML_NEXT = /[\r\n]+|$/y;
const TTL = /[1-9]\d*/y;
/** The deepest valid nesting is `{"name": {"key": {"base64": "…"}}}`. */
const DEPTH_MAX = 3;

/**
 * Parses `text` as a JSON object, or as one `"key": value` entry per line. Returns the mapping, or
 * the offset of the first unexpected text. Scanning stops after `entriesMax + 1` entries.
 */
export function scanJsonEntries(text: string, entriesMax: number): YamlMapping | number {
  let at = 0;

  function accept(token: RegExp): boolean {
    token.lastIndex = at;
    if (!token.test(text)) return false;
    at = token.lastIndex;
    return true;
  }

  function expect(token: RegExp): void {
    if (!accept(token)) throw new SyntaxError('unexpected token');
  }

  function string(): string {
    if (text[at] !== '"') throw new SyntaxError('expected a string');
    let end = at + 1;
    while (end < text.length && text[end] !== '"') end += text[end] === '\\' ? 2 : 1;
    const value: string = JSON.parse(text.slice(at, end + 1));
    at = end + 1;
    return value;
  }

  function entry(colon: RegExp, depth: number): YamlEntry {
    const offset = at;
    const key = string();
    expect(colon);
    const start = at;
    if (depth === 2 && key === 'ttl' && accept(TTL)) {
      const digits = text.slice(start, at);
      return { key, offset, value: new YamlNumber(digits, BigInt(digits)) };
    }
    return { key, offset, value: depth < DEPTH_MAX && accept(OPEN) ? object(depth + 1) : string() };
  }

  function object(depth: number): YamlMapping {
    const entries: YamlEntry[] = [];
    while (entries.length <= entriesMax && !accept(CLOSE)) {
      if (entries.length > 0) expect(COMMA);
      entries.push(entry(COLON, depth));
    }
    return new YamlMapping(entries);
  }

  function lines(): YamlMapping {
    const entries: YamlEntry[] = [];
    do {
      accept(YAML_LONG_KEY);
      entries.push(entry(YAML_COLON, 1));
      expect(YAML_NEXT);
    } while (entries.length <= entriesMax && !accept(END));
    return new YamlMapping(entries);
  }

  try {
    const mapping = accept(OPEN) ? object(1) : lines();
    return mapping.entries.length > entriesMax || accept(END) ? mapping : at;
  } catch (error) {
    if (error instanceof SyntaxError) return at;
    throw error;
  }
}
