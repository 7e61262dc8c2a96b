// Reads YAML with Patroni's parser, and generates scalars on which parsers tend to disagree.
import { execFileSync } from 'node:child_process';
import type { Settings } from '../../src/lab/config/options.ts';
import { seededRandom } from '../../src/platform/random.ts';

/** Prints JSON. A number or a time becomes a list of its kind and its exact value. */
const READ = `
def exact(value):
    if isinstance(value, dict): return {key: exact(one) for key, one in value.items()}
    if isinstance(value, list): return [exact(one) for one in value]
    if isinstance(value, datetime.datetime): return ['time', value.utctimetuple()]
    if isinstance(value, datetime.date): return ['date', str(value)]
    if isinstance(value, float) and value.is_integer(): value = int(value)
    return ['number', repr(value)] if type(value) in (int, float) else value
print(json.dumps(exact(yaml.safe_load(sys.stdin.buffer))))`;

const KEEP_VALID = `
def is_valid(text):
    try: return not isinstance(yaml.safe_load('key: ' + text)['key'], (dict, list))
    except (yaml.YAMLError, ValueError): return False
print(json.dumps(list(filter(is_valid, json.load(sys.stdin.buffer)))))`;

function python(script: string, input: string) {
  const args = ['-Ic', `import datetime, json, sys, yaml${script}`];
  const options = { input, encoding: 'utf8', timeout: 120_000 } as const;
  return JSON.parse(execFileSync('/usr/bin/python3', args, options));
}

export const readByPyYaml = (text: string): Settings => python(READ, text);

const WORDS = String.raw`y n yes no on off true false null ~ . .inf -.inf .nan = << ? :a é
  0700 0o700 089 0x1f 0b11 1_000 1:30 0:30 1:30.5 4.0 1.10 -.5 1e3 e3 1.0e3 1.0e-7 1.0e+21
  12345678901234567890 2024-01-02 2024-1-2 2024-01-02t03:04:05 2024-01-02t03:04:05+02:00
  a\tb a\nb a\n \x20a \x7f \x85 \u2028 \ufeff`.split(/\s+/);
const PIECES = '0 0 1 7 9 59 123456789 _ . . : - + e e+ E- 0x 0b f'.split(' ');

/** Returns the known words and `count` random ones, in each case and quoting that PyYAML accepts. */
export function spellings(count: number): string[] {
  const random = seededRandom(Number(process.env['SEED'] ?? 1));
  const piece = () => PIECES[random.below(PIECES.length)];
  const number = () => Array.from({ length: 1 + random.below(5) }, piece).join('');
  const capitalized = (word: string) => word.replace(/[a-z]/, (first) => first.toUpperCase());
  const words = WORDS.flatMap((word) => [word, word.toUpperCase(), capitalized(word)]);
  const all = [
    ...words.flatMap((word) => [word, `'${word}'`, `"${word}"`, `!!str ${word}`]),
    ...Array.from({ length: count }, number).flatMap((word) => [word, `'${word}'`]),
  ];
  return python(KEEP_VALID, JSON.stringify([...new Set(all)]));
}
