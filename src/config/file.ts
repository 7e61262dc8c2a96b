/**
 * Reads the configuration file: YAML or JSON, nested as in etcd. Unknown keys are ignored as in
 * etcd, but with a warning. Type errors have the messages of Go's decoder, and keys are checked in
 * the same order.
 */

import { ValueError } from '../base/value-error.ts';
import {
  type Draft,
  type FlagName,
  flagNames,
  isFlagName,
  readFlag,
  readYaml,
  specOf,
} from './flags.ts';
import { goQuote } from './go-text.ts';
import type { Ignored } from './ignored-restrictions.ts';
import { type LogNote, note } from './note.ts';
import { removedFlags, removedValueWarning } from './removed-flags.ts';
import { errorAt, lineAt, MIB, readTextFile, type TextFile } from './text-file.ts';
import { parseYaml, type YamlEntry, YamlMapping, YamlNumber } from './yaml.ts';

const CONFIG_BYTES_MAX = MIB;
/** Limit: the most warnings about one file, so that passing a wrong file cannot flood the log. */
const WARNINGS_MAX = 100;

type FileFailure =
  /** The caller reports this like any other invalid setting. */
  | { readonly kind: 'error'; readonly message: string }
  /** Printed directly to stderr, because etcd exits here before it has a logger. */
  | { readonly kind: 'print'; readonly message: string }
  /** etcd: panics on this input, with exit code 2. */
  | { readonly kind: 'panic'; readonly message: string };

interface FileResult {
  readonly failure: FileFailure | null;
  /** The paths of all keys. Keys in `peer-transport-security` appear as `peer-<key>`. */
  readonly keys: ReadonlySet<string>;
  readonly notes: readonly LogNote[];
  /** Warnings about the unknown and repeated keys that etcd ignores silently. */
  readonly ignored: readonly LogNote[];
  /** The keys that have no effect, with those in their values. */
  readonly unread: readonly Ignored[];
}

/** The file's nested sections, with the Go types that etcd's error messages name. */
const blocks: ReadonlyMap<string, { readonly goType: string; readonly owner: string }> = new Map([
  ['client-transport-security', { goType: 'embed.securityConfig', owner: 'securityConfig' }],
  ['peer-transport-security', { goType: 'embed.securityConfig', owner: 'securityConfig' }],
  ['socket-options', { goType: 'transport.SocketOpts', owner: 'SocketOpts' }],
  ['discovery-config', { goType: 'v3discovery.DiscoveryConfig', owner: 'DiscoveryConfig' }],
  ['discovery-config.client', { goType: 'clientv3.ConfigSpec', owner: 'ConfigSpec' }],
  ['discovery-config.client.secure', { goType: 'clientv3.SecureConfig', owner: 'SecureConfig' }],
  ['discovery-config.client.auth', { goType: 'clientv3.AuthConfig', owner: 'AuthConfig' }],
]);

/** etcd: type errors for these keys name the Go struct `configJSON` instead of `Config`. */
const secondStruct: ReadonlySet<string> = new Set([
  'listen-peer-urls',
  'listen-client-urls',
  'listen-client-http-urls',
  'initial-advertise-peer-urls',
  'advertise-client-urls',
  'cors',
  'host-whitelist',
  'client-transport-security',
  'peer-transport-security',
  'feature-gates',
]);

const flagOfPath: ReadonlyMap<string, FlagName> = new Map(
  flagNames.flatMap((name): [string, FlagName][] => {
    const path = specOf(name).yaml;
    return path === null ? [] : [[path ?? name, name]];
  }),
);

/** The URL lists in the order that etcd checks them, with the name that its errors use for each. */
const urlLists: readonly (readonly [FlagName, string])[] = [
  ['listen-peer-urls', 'listen-peer-urls'],
  ['listen-client-urls', 'listen-client-urls'],
  ['listen-client-http-urls', 'listen-client-http-urls'],
  ['initial-advertise-peer-urls', 'initial-advertise-peer-urls'],
  ['advertise-client-urls', 'advertise-peer-urls'],
  ['listen-metrics-urls', 'listen-metrics-urls'],
];

interface Walk {
  readonly file: TextFile;
  readonly keys: Set<string>;
  readonly draft: Draft;
  /** Error messages for values that have the right type but are invalid. */
  readonly refused: Map<FlagName, string>;
  readonly notes: LogNote[];
  readonly ignored: LogNote[];
  /** The entries that were passed over, each with its path and the reason. */
  readonly skipped: { readonly entry: YamlEntry; readonly path: string; readonly why: string }[];
  /** The mappings whose entries were read, or have been added to `skipped`. */
  readonly seen: Set<YamlMapping>;
  typeError: string | null;
}

const REPEATED = 'is replaced by a later key';
const UNKNOWN = 'is misspelled or misplaced';

/**
 * Reads a configuration file. Throws a `ValueError` if it is too large or not text. Errors of
 * node:fs pass through.
 */
export function loadConfigText(path: string): string {
  return readTextFile(path, CONFIG_BYTES_MAX).text;
}

/** Reads `file` into `draft`, which holds the defaults. */
export function readConfigFile(file: TextFile, draft: Draft): FileResult {
  const keys = new Set<string>();
  const walk: Walk = {
    file,
    keys,
    draft,
    refused: new Map(),
    notes: [],
    ignored: [],
    skipped: [],
    seen: new Set(),
    typeError: null,
  };
  const failed = (message: string): FileResult => ({
    failure: { kind: 'error', message },
    keys,
    notes: [],
    ignored: [],
    unread: [],
  });
  try {
    const document = parseYaml(file, '1.1');
    if (document instanceof YamlMapping) readMap(walk, document, '');
    else if (document !== null) return failed(typeText(document, '', 'embed.configYAML', null));
  } catch (error) {
    if (!(error instanceof ValueError)) throw error;
    return failed(`error converting YAML to JSON: yaml: ${error.message}`);
  }
  if (walk.typeError !== null) return failed(walk.typeError);
  const { notes, ignored } = walk;
  return { failure: refusal(walk.refused), keys, notes, ignored, unread: unreadOf(walk) };
}

function unreadOf({ file, skipped, seen }: Walk): Ignored[] {
  // The list grows during the loop. A mapping that is read through an alias is not descended into.
  for (const { entry, path, why } of skipped) {
    if (!(entry.value instanceof YamlMapping) || seen.has(entry.value)) continue;
    seen.add(entry.value);
    for (const inner of entry.value.entries) {
      skipped.push({ entry: inner, path: `${path}.${inner.key}`, why });
    }
  }
  return skipped.map(({ entry, path, why }) => ({
    name: path,
    value: entry.value,
    problem: () => `${file.name}: line ${lineAt(file.text, entry.offset)}: ${path} ${why}`,
  }));
}

/** Returns a mapping's entries. The last duplicate key wins, and `<<` merges in missing keys. */
function entriesOf(walk: Walk, map: YamlMapping, prefix: string): YamlEntry[] {
  const entries = new Map<string, YamlEntry>();
  const visited = new Set<YamlMapping>();
  const collect = (source: YamlMapping): void => {
    if (visited.has(source)) return;
    visited.add(source);
    walk.seen.add(source);
    for (const entry of source.entries.filter(({ key }) => key !== '<<').reverse()) {
      if (!entries.has(entry.key)) entries.set(entry.key, entry);
      else if (source === map) {
        warnAt(walk, entry, prefix, 'ignoring a setting that is set again');
        walk.skipped.push({ entry, path: prefix + entry.key, why: REPEATED });
      }
    }
    for (const { value, offset } of source.entries.filter(({ key }) => key === '<<')) {
      for (const merged of Array.isArray(value) ? value : [value]) {
        if (merged instanceof YamlMapping) collect(merged);
        else throw errorAt(walk.file, offset, 'only mappings can be merged with "<<"');
      }
    }
  };
  collect(map);
  return [...entries.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
}

function warnAt({ file, ignored }: Walk, entry: YamlEntry, prefix: string, problem: string): void {
  if (ignored.length >= WARNINGS_MAX) return;
  const line = lineAt(file.text, entry.offset);
  const fields = { setting: `${prefix}${entry.key}`, path: file.name, line };
  ignored.push(note('configured', 'warn', `${problem} in the configuration file`, fields));
}

function readMap(walk: Walk, map: YamlMapping, prefix: string): void {
  for (const entry of entriesOf(walk, map, prefix)) {
    const { key, value } = entry;
    // etcd: Go's decoder ignores the case of keys.
    const path = `${prefix}${key.toLowerCase()}`;
    const name = flagOfPath.get(path);
    const block = blocks.get(path);
    walk.keys.add(path.replace('peer-transport-security.', 'peer-'));
    if (/[:=]|[^ -~]/.test(key)) {
      const cause = 'a setting name cannot contain ":", "=" or non-ASCII characters';
      throw errorAt(walk.file, entry.offset, cause);
    }
    if (value === null) {
      if (path === 'peer-transport-security') walk.typeError ??= `invalid ${path}`;
    } else if (name !== undefined) {
      readValue(walk, name, path, value);
    } else if (block !== undefined) {
      if (value instanceof YamlMapping) readMap(walk, value, `${path}.`);
      else walk.typeError ??= typeText(value, path, block.goType, 'block');
    } else {
      walk.skipped.push({ entry, path: prefix + key, why: UNKNOWN });
      const isKnown = removedFlags.has(path) || (isFlagName(path) && specOf(path).yaml !== null);
      if (isKnown) readUnknown(walk, path, value);
      else warnAt(walk, entry, prefix, 'ignoring an unknown setting');
    }
  }
}

function readValue(walk: Walk, name: FlagName, path: string, value: unknown): void {
  const warning = removedValueWarning(name, value);
  if (warning !== null) return void walk.notes.push(note('configured', 'warn', warning));
  try {
    if (readYaml(walk.draft, name, value)) return;
  } catch (error) {
    if (!(error instanceof ValueError)) throw error;
    walk.refused.set(name, error.message);
    return;
  }
  walk.typeError ??= typeText(value, path, specOf(name).kind.goType, 'value');
}

/** Handles settings of older releases, and warns about settings placed outside their block. */
function readUnknown(walk: Walk, key: string, value: unknown): void {
  const path = isFlagName(key) ? specOf(key).yaml : undefined;
  if (typeof path === 'string') {
    walk.notes.push(
      note(
        'configured',
        'warn',
        'setting has no effect outside its block in the configuration file',
        {
          setting: key,
          'expected-at': path,
        },
      ),
    );
    return;
  }
  const removed = removedFlags.get(key);
  if (removed === undefined) return;
  const field = { setting: key };
  switch (removed.kind) {
    case 'alias': {
      walk.notes.push(note('configured', 'warn', `setting was renamed to ${removed.to}`, field));
      // Up to etcd 3.3, log-output was one name and not a list.
      const isOneOutput = removed.to === 'log-outputs' && typeof value === 'string';
      readValue(walk, removed.to, key, isOneOutput ? [value] : value);
      return;
    }
    case 'gate': {
      const hint = `setting was replaced by feature gate ${removed.gate}`;
      walk.notes.push(note('configured', 'warn', hint, field));
      const text = value instanceof YamlNumber ? value.text : Array.isArray(value) ? 'list' : value;
      readValue(walk, 'feature-gates', key, `${removed.gate}=${text}`);
      return;
    }
    case 'switch':
      walk.notes.push(note('configured', 'warn', `setting was replaced by ${removed.to}`, field));
      if (value === true) readFlag(walk.draft, removed.to, removed.value);
      return;
    case 'gone':
      walk.notes.push(
        note('configured', 'warn', `setting has no effect any more: ${removed.hint}`, field),
      );
  }
}

function refusal(refused: ReadonlyMap<FlagName, string>): FileFailure | null {
  const gates = refused.get('feature-gates');
  if (gates !== undefined) return { kind: 'error', message: gates };
  for (const [name, shown] of urlLists) {
    const reason = refused.get(name);
    if (reason === undefined) continue;
    return { kind: 'print', message: `unexpected error setting up ${shown}: ${reason}` };
  }
  const cors = refused.get('cors');
  if (cors === undefined) return null;
  return { kind: 'panic', message: `panic: new UniqueURLs should never fail: ${cors}` };
}

/** Returns the error message of Go's JSON decoder for a value of the wrong type. */
function typeText(
  value: unknown,
  path: string,
  goType: string,
  place: 'value' | 'block' | null,
): string {
  const start = 'error unmarshaling JSON: while decoding JSON: json: cannot unmarshal';
  const found = place === 'value' ? wrongItem(value, goType) : { value, goType };
  const what = `${start} ${jsonKind(found.value, found.goType)} into Go`;
  if (place === null) return `${what} value of type ${goType}`;
  const parent = path.includes('.') ? path.slice(0, path.lastIndexOf('.')) : '';
  const owner = parent === '' ? 'configYAML' : (blocks.get(parent)?.owner ?? goQuote(parent));
  const struct = secondStruct.has(path.split('.')[0] ?? '') ? 'configJSON' : 'Config';
  return `${what} struct field ${owner}.${struct}.${path} of type ${found.goType}`;
}

/** Returns the value and Go type that a type error names: for a list, those of its bad item. */
function wrongItem(value: unknown, goType: string): { value: unknown; goType: string } {
  if (goType !== '[]string' || !Array.isArray(value)) return { value, goType };
  const item: unknown = value.find(
    (each) => typeof each !== 'string' && !(each instanceof YamlNumber),
  );
  return { value: item, goType: 'string' };
}

function jsonKind(value: unknown, goType: string): string {
  if (value instanceof YamlNumber) {
    return /^(u?int|time)/.test(goType) ? `number ${value.value}` : 'number';
  }
  switch (typeof value) {
    case 'boolean':
      return 'bool';
    case 'string':
      return 'string';
    default:
      return Array.isArray(value) ? 'array' : 'object';
  }
}
