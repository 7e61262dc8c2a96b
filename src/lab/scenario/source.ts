/** Reads the values of a YAML file so that every error names a line. */

import { errorMessage } from '../../base/errors.ts';
import { errorAt, lineAt, type TextFile } from '../../config/text-file.ts';
import { parseYaml, yaml } from '../../config/yaml.ts';
import type { Settings } from '../config/options.ts';
import { YAML } from '../config/patroni-yaml.ts';
import { isMapping } from '../config/user-config.ts';

/** An item of a list in the file. */
export interface Line {
  readonly line: number;
  readonly text: string;
}

type Path = readonly (string | number)[];

export class Source {
  readonly file: TextFile;
  readonly #document;
  readonly #root: unknown;

  constructor(file: TextFile) {
    this.file = file;
    // This first parse is only for its syntax error messages. Patroni also reads YAML 1.1.
    parseYaml(file, '1.1');
    this.#document = yaml().parseDocument(file.text, {
      version: '1.1',
      customTags: YAML.customTags,
      prettyErrors: false,
    });
    const [error] = this.#document.errors;
    if (error !== undefined) throw errorAt(file, error.pos[0], error.message);
    this.#root = this.read([], () => this.#document.toJS());
  }

  /** Converts the value at `path`, and adds its line number to any error that `convert` throws. */
  read<T>(path: Path, convert: (value: unknown) => T): T {
    try {
      return convert(path.reduce((value, key) => (value as Settings | null)?.[key], this.#root));
    } catch (error) {
      throw errorAt(this.file, this.#offsetOf(path), errorMessage(error));
    }
  }

  mapping(path: Path, keys: readonly string[]): Settings {
    const mapping = this.read(path, (value) => mappingOf(value ?? {}));
    for (const key of Object.keys(mapping)) {
      this.read([...path, key], () => checkName('key', key, keys));
    }
    return mapping;
  }

  list<T>(key: string, convert: (text: string) => T): (Line & T)[] {
    const items = this.read([key], (value): unknown[] => {
      if (Array.isArray(value) && value.length > 0) return value;
      throw new Error(`a scenario needs "${key}:" with a list of at least one "- " item`);
    });
    return items.map((item, i) =>
      this.read([key, i], () => {
        const text = wordsOf(item);
        return { line: lineAt(this.file.text, this.#offsetOf([key, i])), text, ...convert(text) };
      }),
    );
  }

  /** Returns the file offset of the key or list item at `path`, or else of its nearest ancestor. */
  #offsetOf(path: Path): number {
    if (path.length === 0) return 0;
    const { isMap, isNode } = yaml();
    const parent = this.#document.getIn(path.slice(0, -1), true);
    const node = isMap(parent)
      ? parent.items.find(({ key }) => String(key) === path.at(-1))?.key
      : this.#document.getIn(path, true);
    return (isNode(node) ? node.range?.[0] : undefined) ?? this.#offsetOf(path.slice(0, -1));
  }
}

/** `- wait: 5s` means the same as `- wait 5s`. */
function wordsOf(item: unknown): string {
  const [entry, ...more] = isMapping(item) ? Object.entries(item) : [];
  const isPair = entry !== undefined && more.length === 0 && typeof entry[1] !== 'object';
  const text = isPair ? entry.join(' ') : item;
  if (typeof text !== 'string') throw new Error('expected one line of text after "- "');
  return text.trim().replace(/\s+/g, ' ');
}

export function checkName(kind: string, name: string, names: readonly string[]): void {
  if (names.includes(name)) return;
  throw new Error(`unknown ${kind} ${JSON.stringify(name)}; expected one of ${names.join(', ')}`);
}

export function numberOf(value: unknown): number {
  if (typeof value === 'number') return value;
  throw new Error('expected a number, without quotes');
}

export function booleanOf(value: unknown): boolean {
  if (typeof value === 'boolean') return value;
  throw new Error('expected true or false');
}

export function textOf(value: unknown): string {
  if (typeof value === 'string') return value;
  throw new Error('expected text');
}

export function mappingOf(value: unknown): Settings {
  if (isMapping(value)) return value;
  throw new Error('expected "key: value" lines, with an ordinary space after the colon');
}
