// Seeded PEM files with comments, text between blocks, wrong labels and broken blocks.
import { pem } from '../support/certificates.ts';
import { DISABLED_BY } from '../support/disabled-pem.ts';
import type { Prng } from './random.ts';

export interface PemFile {
  readonly text: string;
  /** The edits that made it. */
  readonly story: string;
}

type Edit = (block: string, random: Prng) => string;

const LABELS = [
  ...['CERTIFICATE', 'TRUSTED CERTIFICATE', 'X509 CERTIFICATE', 'OLD CERTIFICATE', 'certificate'],
  ...['CERTIFICATE ', ' CERTIFICATE', 'CERTIFICATE REQUEST', 'PKCS7', 'PUBLIC KEY', ''],
  ...['PRIVATE KEY', 'EC PRIVATE KEY', 'RSA PRIVATE KEY', 'ENCRYPTED PRIVATE KEY'],
  ...['OLD PRIVATE KEY', 'OLD-PRIVATE KEY'],
];
/** Includes characters that JavaScript takes for white space or line breaks, and Go does not. */
const CHARACTERS = [...'#-:= \t\nA/_*\0\v\f\x1a\x85\u2028\u2029\u3000\u200bé'];
const BETWEEN = [
  '\n',
  '# a comment\n',
  'Bag Attributes\n    localKeyID: 01 02\nsubject=CN = x\n',
  'Certificate:\n    Data:\n        Version: 3 (0x2)\n',
  '# paste it after -----BEGIN CERTIFICATE-----\n',
  '-----BEGIN CERTIFICATE-----\n',
  '-----END CERTIFICATE-----\n',
  '-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n',
  '-----BEGIN NOTE-----\nretired: 2024\n-----END NOTE-----\n',
  '-----BEGIN NOTE-----\n-----END NOTE-----: retired\n',
  '<<<<<<< HEAD\n',
  pem('EC PARAMETERS', Buffer.from('06082a8648ce3d030107', 'hex')),
];

function withBytes(block: string, change: (bytes: Buffer) => Buffer): string {
  const [, label = '', body = ''] = /^-----BEGIN (.*)-----\n([^-]*)/.exec(block) ?? [];
  return body === '' ? block : pem(label, change(Buffer.from(body, 'base64')));
}

/** A position near a marker or the padding, where the rules are. */
function spotIn(block: string, random: Prng): number {
  const offset = random.pick([0, 0, 10, random.below(36)]);
  return random.pick([offset, block.length - 1 - offset, block.lastIndexOf('-----END') + offset]);
}

function withLines(block: string, random: Prng, change: (line: string) => string[]): string {
  const lines = block.split(/(?<=\n)/);
  const at = random.pick([0, 1, random.below(lines.length), lines.length - 2, lines.length - 1]);
  return lines.flatMap((line, i) => (i === at ? change(line) : [line])).join('');
}

const EDITS: Readonly<Record<string, Edit>> = {
  disabled: (block, random) => random.pick(Object.values(DISABLED_BY))(block),
  'another label': (block, random) =>
    block.replace(/(?<=(BEGIN|END) ).*(?=-----)/g, random.pick(LABELS)),
  'a header': (block, random) =>
    block.replace(
      '\n',
      random.pick(['\n# retired: 2024\n', '\nComment: x\n\n', '\n\nComment: x\n']),
    ),
  'another character in the markers': (block, random) =>
    block.replace(/(?<=BEGIN|END) /g, random.pick(CHARACTERS)),
  'a character inserted': (block, random) => {
    const at = spotIn(block, random);
    return block.slice(0, at) + random.pick(CHARACTERS) + block.slice(at);
  },
  'a character removed': (block, random) => {
    const at = spotIn(block, random);
    return block.slice(0, at) + block.slice(at + 1);
  },
  'a line removed': (block, random) => withLines(block, random, () => []),
  'a line repeated': (block, random) => withLines(block, random, (line) => [line, line]),
  'text inside': (block, random) =>
    withLines(block, random, (line) => [line, random.pick(BETWEEN)]),
  'no padding': (block) => block.replaceAll('=', ''),
  'other line lengths': (block, random) =>
    block.replace(/(?<=-\n)[^-]+/, (body) => {
      const width = new RegExp(`.{1,${random.pick([1, 63, 76, 5000])}}`, 'g');
      return body.replaceAll('\n', '').replace(width, '$&\n');
    }),
  'bytes after the DER': (block, random) =>
    withBytes(block, (bytes) =>
      Buffer.concat([bytes, random.pick([Buffer.from([0]), Buffer.from([0x30, 0]), bytes])]),
    ),
  'the DER cut short': (block) => withBytes(block, (bytes) => bytes.subarray(0, -1)),
};

/** The blocks in their order, some of them edited. */
export function pemFile(random: Prng, blocks: readonly string[], editPercent: number): PemFile {
  const steps: string[] = [];
  const pieces = blocks.map((block, i) => {
    let edited = block;
    for (let percent = editPercent; random.chance(percent); percent = 15) {
      const [name, edit] = random.pick(Object.entries(EDITS));
      edited = edit(edited, random);
      steps.push(`block ${i}: ${name}`);
    }
    return (random.chance(25) ? random.pick(BETWEEN) : '') + edited;
  });
  const text = pieces.join('');
  return { text, story: steps.join(', ') };
}
