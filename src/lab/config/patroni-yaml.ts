/**
 * The YAML dialect of Patroni, which uses PyYAML. The `yaml` package follows YAML 1.1 more
 * loosely: it reads `y` as true, and `1e3`, `08` and `.` as numbers, which are all text to Patroni.
 */

import type { Scalar, ScalarTag, Tags } from 'yaml';

const PREFIX = 'tag:yaml.org,2002:';

const anyOf = (...forms: RegExp[]): RegExp =>
  new RegExp(`^(?:${forms.map(({ source }) => source).join('|')})$`);

const INTEGER = anyOf(/[-+]?0(b[01_]+|x[\da-fA-F_]+|[0-7_]*)/, /[-+]?[1-9][\d_]*(:[0-5]?\d)*/);
const FLOAT = anyOf(
  /([-+]?\d[\d_]*\.|\.\d)[\d_]*([eE][-+]\d+)?/,
  /[-+]?\d[\d_]*(:[0-5]?\d)+\.[\d_]*/,
  /[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)/,
);
const TIMESTAMP = anyOf(
  /\d{4}-\d\d-\d\d/,
  /\d{4}(-\d\d?){2}([Tt]|[ \t]+)\d\d?:\d\d:\d\d(\.\d+)?([ \t]*(Z|[-+]\d\d?(:\d\d)?))?/,
);
/** PyYAML refuses these characters, or takes them for line breaks, unless they are escaped. */
const UNPRINTABLE = /[\t\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]/g;
/** PyYAML refuses a plain `=`, and the other two inside brackets. */
const NEEDS_QUOTES = /^=$|^:|\?/;

/** Returns the digits of a number. A number in base 60, such as `1:30`, has several groups. */
const groupsOf = (text: string): string[] => text.replace(/^[-+]|_/g, '').split(':');

function parseInteger(text: string): number | bigint {
  const size = groupsOf(text.replace(/^[-+]?0(?=[\d_])/, '0o0'))
    .map(BigInt)
    .reduce((sum, group) => 60n * sum + group);
  const value = text.startsWith('-') ? -size : size;
  return Number.isSafeInteger(Number(value)) ? Number(value) : value;
}

function parseReal(text: string): number {
  const size = groupsOf(text.replace(/\.inf/i, 'Infinity'))
    .map(Number)
    .reduce((sum, group) => 60 * sum + group);
  return text.startsWith('-') ? -size : size;
}

/** Keeps the spelling of a number that was read from a file and has not changed. */
function formatNumber({ value, source = '' }: Scalar): string {
  if (INTEGER.test(source) && parseInteger(source) === value) return source;
  if (FLOAT.test(source) && parseReal(source) === value) return source;
  const isHuge = typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER;
  return (isHuge ? value.toExponential() : String(value))
    .replace(/^(-?\d)e/, '$1.0e')
    .replace('Infinity', '.inf')
    .replace('NaN', '.nan');
}

const numberTag = (name: string, test: RegExp, resolve: ScalarTag['resolve']): ScalarTag => ({
  tag: PREFIX + name,
  default: true,
  test,
  resolve,
  identify: (value) => typeof value === 'number' || typeof value === 'bigint',
  stringify: formatNumber,
});

function withQuoting(tag: ScalarTag): ScalarTag {
  const escaped = (one: string) => `\\u${one.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return {
    ...tag,
    stringify(item, ...rest) {
      const text = String(item.value);
      const isOrdinary = !NEEDS_QUOTES.test(text) && text.search(UNPRINTABLE) < 0;
      if (isOrdinary && tag.stringify) return tag.stringify(item, ...rest);
      return JSON.stringify(text).replace(UNPRINTABLE, escaped);
    },
  };
}

function customTags(standard: Tags): Tags {
  const others = standard.flatMap((tag): Tags => {
    if (typeof tag === 'string' || tag.collection) return [tag];
    switch (tag.tag.slice(PREFIX.length)) {
      case 'int':
      case 'float':
        return [];
      case 'bool':
        // A single letter is text.
        return [{ ...tag, test: new RegExp(`(?=..)${tag.test?.source}`) }];
      case 'timestamp':
        return [{ ...tag, test: TIMESTAMP }];
      case 'merge':
        // The text `<<` is no merge key, and needs quotes.
        return [{ ...tag, identify: (value) => typeof value === 'symbol' }];
      case 'str':
        return [withQuoting(tag)];
      default:
        return [tag];
    }
  });
  return [...others, numberTag('int', INTEGER, parseInteger), numberTag('float', FLOAT, parseReal)];
}

/** The options with which the `yaml` package reads and writes Patroni's files. */
export const YAML = {
  version: '1.1',
  customTags,
  // The lab reads its own directory as YAML 1.2, so text must be quoted for that version too.
  compat: 'core',
  uniqueKeys: false,
  logLevel: 'error',
} as const;
