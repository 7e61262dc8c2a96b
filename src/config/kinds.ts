/**
 * The value types of settings. Each defines how a value is parsed from a flag or variable (with
 * Go's error messages), read from YAML, and printed.
 */

import { ValueError } from '../base/value-error.ts';
import { goDuration, parseDuration } from '../go-forms/duration.ts';
import { goQuote, parseBool, parseInteger, saturate } from './go-text.ts';
import { parseUrls } from './url.ts';
import { YamlNumber } from './yaml.ts';

export interface ValueKind<V> {
  /** The type's name in Go, which appears in error messages about a configuration file. */
  readonly goType: string;
  /** A boolean flag takes no following argument. */
  readonly isBool: boolean;
  /** Reads the text of a flag or variable; `previous` is the value so far. Throws `ValueError`. */
  readonly parse: (text: string, previous: V) => V;
  /** Reads a value of a YAML file; undefined when its type does not fit. Throws `ValueError`. */
  readonly fromYaml: (value: unknown, previous: V) => V | undefined;
  readonly show: (value: V) => string;
}

const INT64_MAX = (1n << 63n) - 1n;
const UINT64_MAX = (1n << 64n) - 1n;
const UINT32_MAX = (1n << 32n) - 1n;

/**
 * Reads a string setting. A number keeps its spelling, since files for etcd 3.4 and 3.5 rely on
 * that. A boolean is rejected, since a member named `n` or `on` would be silently renamed.
 */
function yamlText(value: unknown): string | undefined {
  if (typeof value === 'string') return value;
  return value instanceof YamlNumber ? value.text : undefined;
}

/** Reads an integer. 1.0 and 1e3 count too, as in etcd, which converts YAML to JSON first. */
function yamlInteger(given: unknown): bigint | undefined {
  if (!(given instanceof YamlNumber)) return undefined;
  const { value } = given;
  return typeof value === 'bigint' || Number.isInteger(value) ? BigInt(value) : undefined;
}

export const textKind: ValueKind<string> = {
  goType: 'string',
  isBool: false,
  parse: (text) => text,
  fromYaml: (value) => yamlText(value),
  show: (value) => value,
};

export const boolKind: ValueKind<boolean> = {
  goType: 'bool',
  isBool: true,
  parse: (text) => {
    const value = parseBool(text);
    if (value === null) throw new ValueError('parse error');
    return value;
  },
  fromYaml: (value) => (typeof value === 'boolean' ? value : undefined),
  show: String,
};

function integerKind(goType: string, min: bigint, max: bigint): ValueKind<number> {
  return {
    goType,
    isBool: false,
    parse: (text) => {
      const result = parseInteger(text, min, max);
      if (result.kind === 'syntax') throw new ValueError('parse error');
      if (result.kind === 'range') throw new ValueError('value out of range');
      return saturate(result.value);
    },
    fromYaml: (value) => {
      const whole = yamlInteger(value);
      return whole !== undefined && whole >= min && whole <= max ? saturate(whole) : undefined;
    },
    show: String,
  };
}

export const intKind = integerKind('int', -INT64_MAX - 1n, INT64_MAX);
export const int64Kind = integerKind('int64', -INT64_MAX - 1n, INT64_MAX);
export const uintKind = integerKind('uint', 0n, UINT64_MAX);
export const uint64Kind = integerKind('uint64', 0n, UINT64_MAX);

/** A uint32 setting. etcd: unlike other integer flags, it fails with Go's strconv error texts. */
export const uint32Kind: ValueKind<number> = {
  ...integerKind('uint32', 0n, UINT32_MAX),
  parse: (text) => {
    const result = parseInteger(text, 0n, UINT32_MAX);
    if (result.kind === 'value') return saturate(result.value);
    const reason = result.kind === 'syntax' ? 'invalid syntax' : 'value out of range';
    throw new ValueError(`strconv.ParseUint: parsing ${goQuote(text)}: ${reason}`);
  },
};

/** A duration setting. A flag gives text such as `5s`, which is stored as milliseconds. */
export const durationKind: ValueKind<number> = {
  goType: 'time.Duration',
  isBool: false,
  parse: (text) => {
    const value = parseDuration(text);
    if (value === null) throw new ValueError('parse error');
    return value;
  },
  fromYaml: (value) => {
    // etcd accepts only integer nanoseconds. We also accept text such as "5s".
    if (typeof value === 'string') return parseDuration(value) ?? undefined;
    const nanoseconds = yamlInteger(value);
    return nanoseconds === undefined ? undefined : Number(nanoseconds) / 1_000_000;
  },
  show: goDuration,
};

function listText(value: readonly string[]): string {
  return value.join(',');
}

/** As in etcd, an empty string keeps the previous list, both in a flag and in a file. */
export const urlsKind: ValueKind<readonly string[]> = {
  goType: 'string',
  isBool: false,
  parse: (text, previous) => (text === '' ? previous : parseUrls(text)),
  fromYaml: (value, previous) => {
    const text = yamlText(value);
    return text === undefined || text === ''
      ? text === ''
        ? previous
        : undefined
      : parseUrls(text);
  },
  show: listText,
};

/**
 * A list of CORS origins. etcd: in a flag, `*` is added to the previous origins, whereas a list of
 * URLs replaces them.
 */
export const originsKind: ValueKind<readonly string[]> = {
  goType: 'string',
  isBool: false,
  parse: (text, previous) => {
    if (previous.includes(text)) return previous;
    return text === '*' ? [...previous, '*'].sort() : parseUrls(text);
  },
  fromYaml: (value, previous) => {
    const text = yamlText(value);
    if (text === undefined || text === '') return text === '' ? previous : undefined;
    return text === '*' ? ['*'] : parseUrls(text);
  },
  show: listText,
};

function uniqueTexts(text: string): readonly string[] {
  return [...new Set(text.split(','))].sort();
}

/** A comma-separated set on the command line and in a file. */
export const textSetKind: ValueKind<readonly string[]> = {
  goType: 'string',
  isBool: false,
  parse: uniqueTexts,
  fromYaml: (value, previous) => {
    const text = yamlText(value);
    return text === undefined ? undefined : text === '' ? previous : uniqueTexts(text);
  },
  show: listText,
};

function yamlList(value: unknown): readonly string[] | undefined {
  if (!Array.isArray(value)) return undefined;
  const texts: string[] = [];
  for (const item of value) {
    const text = yamlText(item);
    if (text === undefined) return undefined;
    texts.push(text);
  }
  return texts;
}

/** A comma-separated set on the command line, a YAML list in a file. */
export const textListSetKind: ValueKind<readonly string[]> = {
  goType: '[]string',
  isBool: false,
  parse: uniqueTexts,
  fromYaml: yamlList,
  show: listText,
};

/** An ordered list of strings: comma-separated in a flag, or a YAML list in a file. */
export const textListKind: ValueKind<readonly string[]> = {
  goType: '[]string',
  isBool: false,
  parse: (text) => text.split(','),
  fromYaml: yamlList,
  show: listText,
};

/** Like `textListKind`, but a file may also give a plain string, as it could up to etcd 3.5. */
export const textListOrOneKind: ValueKind<readonly string[]> = {
  ...textListKind,
  fromYaml: (value) => (typeof value === 'string' ? value.split(',') : yamlList(value)),
};

/**
 * A list of endpoints: comma-separated text, or a YAML list in a file. An empty string yields
 * `['']`, which is an invalid endpoint, rather than an empty list.
 */
export const endpointsKind: ValueKind<readonly string[]> = {
  ...textListKind,
  parse: endpointsIn,
  fromYaml: (value) => (typeof value === 'string' ? endpointsIn(value) : yamlList(value)),
};

function endpointsIn(text: string): readonly string[] {
  return text.split(',').map((url) => url.trim());
}

/**
 * A setting whose value is one of `words`. As in etcd, parsing checks this for a flag or variable,
 * but not for a value from a configuration file.
 */
export function choiceKind(words: readonly string[]): ValueKind<string> {
  return {
    ...textKind,
    parse: (text) => {
      if (!words.includes(text)) throw new ValueError('invalid value');
      return text;
    },
  };
}

/** A comma-separated list of words from a fixed set. */
export function choicesKind(words: readonly string[]): ValueKind<string> {
  return {
    ...textKind,
    parse: (text) => {
      for (const word of text.split(',')) {
        if (!words.includes(word)) throw new ValueError(`invalid value ${goQuote(word)}`);
      }
      return text;
    },
  };
}

export const featureGatesKind: ValueKind<FeatureGates> = {
  goType: 'string',
  isBool: false,
  parse: parseFeatureGates,
  fromYaml: (value, previous) => {
    const text = yamlText(value);
    return text === undefined ? undefined : parseFeatureGates(text, previous);
  },
  show: (gates) => gates.text,
};

// The feature gates of etcd 3.7. A gate that was set explicitly keeps its value; AllAlpha and
// AllBeta decide the others of their stage.

interface GateSpec {
  readonly stage: 'ALPHA' | 'BETA';
  readonly default: boolean;
}

export const featureGateSpecs = {
  AllAlpha: { stage: 'ALPHA', default: false },
  AllBeta: { stage: 'BETA', default: false },
  CompactHashCheck: { stage: 'ALPHA', default: false },
  FastLeaseKeepAlive: { stage: 'BETA', default: true },
  InitialCorruptCheck: { stage: 'ALPHA', default: false },
  LeaseCheckpoint: { stage: 'ALPHA', default: false },
  LeaseCheckpointPersist: { stage: 'ALPHA', default: false },
  PriorityRequest: { stage: 'ALPHA', default: false },
  SetMemberLocalAddr: { stage: 'ALPHA', default: false },
  StopGRPCServiceOnDefrag: { stage: 'ALPHA', default: false },
  TxnModeWriteWithSharedBuffer: { stage: 'BETA', default: true },
} as const satisfies Record<string, GateSpec>;

export type FeatureGate = keyof typeof featureGateSpecs;
export const featureGateNames = Object.keys(featureGateSpecs) as readonly FeatureGate[];

export interface FeatureGates {
  /** Only the gates that were set, directly or by AllAlpha and AllBeta. */
  readonly set: ReadonlyMap<FeatureGate, boolean>;
  /** `set` in etcd's sorted text form: `A=true,B=false`. */
  readonly text: string;
}

export const noFeatureGates: FeatureGates = { set: new Map(), text: '' };

export function gateEnabled(gates: FeatureGates, gate: FeatureGate): boolean {
  return gates.set.get(gate) ?? featureGateSpecs[gate].default;
}

function isGate(name: string): name is FeatureGate {
  return Object.hasOwn(featureGateSpecs, name);
}

/** Applies text such as `A=true,B=false` to `previous`. Throws `ValueError` with etcd's text. */
function parseFeatureGates(text: string, previous: FeatureGates): FeatureGates {
  const wanted = new Map<string, boolean>();
  for (const part of text.split(',')) {
    if (part === '') continue;
    const equals = part.indexOf('=');
    const name = (equals < 0 ? part : part.slice(0, equals)).trim();
    if (equals < 0) throw new ValueError(`missing bool value for ${name}`);
    const valueText = part.slice(equals + 1).trim();
    const value = parseBool(valueText);
    if (value === null) {
      const reason = `strconv.ParseBool: parsing ${goQuote(valueText)}: invalid syntax`;
      throw new ValueError(`invalid value of ${name}=${valueText}, err: ${reason}`);
    }
    wanted.set(name, value);
  }
  return withGates(previous, wanted);
}

function withGates(previous: FeatureGates, wanted: ReadonlyMap<string, boolean>): FeatureGates {
  const set = new Map(previous.set);
  for (const [name, value] of wanted) {
    if (!isGate(name)) throw new ValueError(`unrecognized feature gate: ${name}`);
    set.set(name, value);
  }
  for (const [all, stage] of [
    ['AllAlpha', 'ALPHA'],
    ['AllBeta', 'BETA'],
  ] as const) {
    const value = wanted.get(all);
    if (value === undefined) continue;
    for (const gate of featureGateNames) {
      if (featureGateSpecs[gate].stage === stage && !set.has(gate)) set.set(gate, value);
    }
  }
  const pairs = [...set].map(([name, value]) => `${name}=${value}`).sort();
  return { set, text: pairs.join(',') };
}
