/**
 * The YAML reader for configuration, import and seed files. It refuses syntax errors, and pasted
 * spaces and quotes that are valid YAML with another meaning. Keys and numbers keep their spelling.
 */

import { createRequire } from 'node:module';
import type * as Yaml from 'yaml';
import { unsandboxed } from '../base/unsandboxed.ts';
import { errorAt, type TextFile } from './text-file.ts';

/** Loads the parser on first use, because that takes about 50 ms. */
export function yaml(): typeof Yaml {
  return unsandboxed<typeof Yaml>('yaml') ?? createRequire(import.meta.url)('yaml');
}

/** An unquoted scalar such as `1.10` or `010`, which may be meant as a number or as text. */
export class YamlNumber {
  readonly text: string;
  readonly value: number | bigint;

  constructor(text: string, value: number | bigint) {
    this.text = text;
    this.value = value;
  }
}

export interface YamlEntry {
  readonly key: string;
  readonly value: YamlValue;
  /** Position of the key in the text. */
  readonly offset: number;
}

/** A mapping in file order, with any duplicate keys. */
export class YamlMapping {
  readonly entries: readonly YamlEntry[];

  constructor(entries: readonly YamlEntry[]) {
    this.entries = entries;
  }
}

export type YamlValue = null | string | boolean | YamlNumber | YamlMapping | readonly YamlValue[];

/**
 * Parses a YAML file, or throws a `ValueError`. With `version` 1.1, which etcd uses, `yes` and `on`
 * are booleans.
 */
export function parseYaml(file: TextFile, version: '1.1' | '1.2'): YamlValue {
  const control = file.text.search(/[^\t\n\r -\uffff]/);
  if (control >= 0) {
    throw errorAt(file, control, `control character ${codePoint(file.text.charAt(control))}`);
  }
  checkSize(file);
  const documents = yaml().parseAllDocuments(file.text, {
    version,
    intAsBigInt: true,
    // The parser's check for duplicate keys takes quadratic time.
    uniqueKeys: false,
    prettyErrors: false,
    // Turn off YAML 1.1's base-60 numbers (`1:30`) and dates, which stay text as in etcd.
    customTags: (tags) =>
      tags.filter(
        (tag) => typeof tag === 'string' || (tag.format !== 'TIME' && !/:timestamp$/.test(tag.tag)),
      ),
  });
  let result: YamlValue = null;
  for (const { errors, warnings, contents, range } of documents) {
    const error = errors[0] ?? warnings.find(({ code }) => code === 'TAG_RESOLVE_FAILED');
    if (error !== undefined) throw errorAt(file, error.pos[0], syntaxCause(file.text, error));
    const value = convert(file, contents);
    if (value !== null && result !== null) {
      throw errorAt(file, range[0], 'a second YAML document starts here; remove the "---" line');
    }
    result ??= value;
  }
  return result;
}

/**
 * Limit: the most keys in a YAML file. Parsing needs up to 1 KiB per token, so `checkSize` first
 * counts keys and tokens with the lexer alone.
 */
const KEYS_MAX = 1_000_000;
/**
 * Limit: a file may have this many tokens, plus `TOKENS_PER_KEY` for each key. The latter is enough
 * for an entry as elaborate as `? &a !!str key: &b !!str value,`.
 */
const SPARE_TOKENS_MAX = 50_000;
const TOKENS_PER_KEY = 10;

function checkSize(file: TextFile): void {
  if (file.text.length <= SPARE_TOKENS_MAX) return;
  const { CST, Lexer } = yaml();
  const markers: string[] = [CST.DOCUMENT, CST.FLOW_END, CST.SCALAR];
  let offset = 0;
  let keys = 0;
  let tokens = 0;
  for (const token of new Lexer().lex(file.text)) {
    if (markers.includes(token)) continue;
    if (token === ':') keys++;
    else if (/^[^\s#]/.test(token)) tokens++;
    if (keys > KEYS_MAX) throw errorAt(file, offset, `YAML is limited to ${KEYS_MAX} keys`);
    if (tokens > SPARE_TOKENS_MAX + TOKENS_PER_KEY * keys) {
      throw errorAt(file, offset, 'too many list items or other values without a key');
    }
    offset += token.length;
  }
}

function convert(file: TextFile, root: Yaml.ParsedNode | null): YamlValue {
  const { isAlias, isMap, isScalar, isSeq } = yaml();
  const anchors = new Map<string, YamlValue>();

  function entryOf({ key, value }: Yaml.Pair<Yaml.ParsedNode, Yaml.ParsedNode | null>): YamlEntry {
    const [offset, end] = key.range;
    const converted = visit(key);
    const name = isScalar(key) ? key.source : converted;
    if (typeof name !== 'string') throw errorAt(file, offset, 'a key must be text; quote it');
    if (isScalar(key) && key.type === 'PLAIN' && /[\r\n]/.test(file.text.slice(offset, end))) {
      throw errorAt(file, offset, 'an unquoted key must fit on one line; comments start with #');
    }
    return { key: name, value: visit(value), offset };
  }

  function visit(node: Yaml.ParsedNode | null): YamlValue {
    if (node === null) return null;
    if (isAlias(node)) {
      const target = anchors.get(node.source);
      if (target !== undefined) return target;
      throw errorAt(file, node.range[0], 'unknown alias; quote text that starts with "*"');
    }
    if (node.tag !== undefined && !/^!$|:(str|int|float|bool|null|map|seq|merge)$/.test(node.tag)) {
      throw errorAt(file, node.range[0], `the YAML tag ${node.tag} is not supported`);
    }
    let value: YamlValue;
    if (isMap(node)) value = new YamlMapping(node.items.map(entryOf));
    else if (isSeq(node)) value = node.items.map(visit);
    else value = scalarOf(file, node);
    if (node.anchor !== undefined) anchors.set(node.anchor, value);
    return value;
  }

  return visit(root);
}

/** Spaces that YAML does not treat as white space. Web pages and word processors insert them. */
const ODD_SPACE = /[\u00a0\u2000-\u200b\u200e\u200f\u202f\u205f\u2060\u3000\ufeff]/;
const CURLY_QUOTE = /^[\u2018-\u201e]/;

function scalarOf(file: TextFile, { value, source, type, range }: Yaml.Scalar.Parsed): YamlValue {
  if (type === 'PLAIN') {
    const cause = lookalikeIn(source.charAt(0) + source.slice(-1));
    if (cause !== null) throw errorAt(file, range[0], cause);
  }
  if (value === null || typeof value === 'boolean') return value;
  // The parser's YAML 1.1 schema reads strings such as `e1` and `.` as NaN, so NaN is kept as text.
  const isNumber = typeof value === 'bigint' || (typeof value === 'number' && !Number.isNaN(value));
  return isNumber ? new YamlNumber(source, value) : source;
}

/** Names the first space in `text` that is not an ordinary one, if there is such a space. */
export function oddSpaceIn(text: string): string | null {
  const [space] = ODD_SPACE.exec(text) ?? [];
  if (space === undefined) return null;
  return `no-break or invisible space (${codePoint(space)}); use an ordinary space`;
}

function lookalikeIn(text: string): string | null {
  const quote = CURLY_QUOTE.test(text) ? 'typographic quotation mark; use straight quotes' : null;
  return oddSpaceIn(text) ?? quote;
}

/** The parser's messages speak of "implicit keys", and name no character that looks like another. */
function syntaxCause(text: string, { message, pos }: Yaml.YAMLError): string {
  const [line = ''] = text.slice(pos[0]).split(/[\r\n]/, 1);
  const isNoEntry = message.startsWith('Implicit');
  const entry =
    'expected "key: value" with a space after the colon, or a comment that starts with #';
  // Safety: after a colon, the parser quotes the value, which may be a password.
  const cause = message.replace(/(?<=\w): .*/s, '; put the value in quotes if it is text');
  return lookalikeIn(line) ?? (isNoEntry ? entry : cause.slice(0, 200));
}

function codePoint(character: string): string {
  return `U+${character.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}`;
}
