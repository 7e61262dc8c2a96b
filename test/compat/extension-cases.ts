// Seeded chains of a fixed shape, in which names, constraints and policies vary or are malformed.

import { der, derOid, Tag } from '../../src/tls/der.ts';
import { MALFORMED_EXTENSION } from '../../src/tls/go-errors.ts';
import { Authority, extension, nameOf, Usage } from '../support/certificates.ts';
import { bits, type ChainCase, network, number, sequence, text } from './chain-cases.ts';
import type { Prng } from './random.ts';

/** Values by object identifier, for the upper intermediate CA, the lower one and the leaf. */
type Values = Record<string, Buffer>;
type Levels = readonly Values[];

const [ALT_NAMES, BASIC, CONSTRAINTS] = ['2.5.29.17', '2.5.29.19', '2.5.29.30'];
const [EMAIL, DNS, URI] = [0x81, 0x82, 0x86];
const LOOPBACK = der(0x87, Buffer.from([127, 0, 0, 1]));
const YES = der(Tag.BOOLEAN, Buffer.from([0xff]));
const POLICIES = ['1.2.3.1', '1.2.3.2', '2.5.29.32.0'].map(derOid);
const LINK = text(URI, 'x://b.test');
const count = (tag: number, n: number): Buffer => der(tag, Buffer.from([n]));

const WELL_FORMED: Values = {
  '2.5.29.14': text(Tag.OCTET_STRING, 'id'),
  '2.5.29.15': bits(0x84),
  [ALT_NAMES]: sequence(LOOPBACK, text(DNS, 'b.test'), LINK),
  [BASIC]: sequence(YES, number(1)),
  [CONSTRAINTS]: sequence(der(0xa0, sequence(network(127))), der(0xa1, sequence(text(DNS, 'a')))),
  '2.5.29.31': sequence(sequence(der(0xa0, der(0xa0, LINK)))),
  '2.5.29.32': sequence(...POLICIES.map((id) => sequence(id))),
  '2.5.29.33': sequence(sequence(...POLICIES.slice(0, 2))),
  '2.5.29.35': sequence(text(0x80, 'id')),
  '2.5.29.36': sequence(count(0x80, 3), count(0x81, 0)),
  '2.5.29.37': sequence(derOid(Usage.server), derOid(Usage.client)),
  '2.5.29.54': number(1),
  '1.3.6.1.5.5.7.1.1': sequence(sequence(derOid('1.3.6.1.5.5.7.48.1'), LINK)),
  '1.3.6.1.4.1.32473.1': sequence(number(1)),
};

const DOMAINS = ['b.test', 'a.b.test', 'A.B.test', '.b.test', '*.b.test', 'ab.test', 'test', ''];
const HOSTS = [
  ...DOMAINS,
  'b.test:1',
  'a:1,b:2',
  'me:x@b.test',
  '10.0.0.1',
  '[::1]',
  '[::1%25a]:1',
];
const TYPOS = [...' .:/?#@[]%"\\<^_\t\u00e9', '%25', '%41', '%zz', '%c3'];

function withTypo(random: Prng, percent: number, value: string): string {
  const at = random.below(value.length + 1);
  return random.chance(percent) ? value.slice(0, at) + random.pick(TYPOS) + value.slice(at) : value;
}

function uriOf(random: Prng): string {
  const scheme = random.pick(['spiffe://', 'spiffe://', 'https://', '//', 'urn:', '']);
  return scheme + random.pick(HOSTS) + random.pick(['', '/a', '/a?b#c']);
}

const KINDS: Readonly<Record<string, (random: Prng) => Levels>> = {
  damaged(random) {
    const [id, value] = random.pick(Object.entries(WELL_FORMED));
    const at = random.below(value.length + 1);
    const old = value[at] ?? 0;
    const byte = random.pick([0, 0x80, 0xff, old - 1, old + 1, old ^ (1 << random.below(8))]);
    const changed = [value.subarray(0, at), Buffer.from([byte]), value.subarray(at + 1)];
    const level = random.below(3);
    return [0, 1, 2].map((each) => (each === level ? { [id]: Buffer.concat(changed) } : {}));
  },
  URI(random) {
    const uri = text(URI, withTypo(random, 80, uriOf(random)));
    return [{}, {}, { [ALT_NAMES]: sequence(LOOPBACK, uri) }];
  },
  constraints(random) {
    const tag = random.pick([EMAIL, DNS, URI]);
    const named = (isMailbox: boolean): string =>
      (isMailbox ? random.pick(['me@', '"me"@', 'm\\e@', 'Me@']) : '') + random.pick(DOMAINS);
    const base = text(tag, withTypo(random, 15, named(tag === EMAIL && random.chance(40))));
    const subtree = sequence(random.chance(90) ? base : der(0xa4, nameOf('nobody')));
    const name = withTypo(random, 15, tag === URI ? uriOf(random) : named(tag === EMAIL));
    const below = { [ALT_NAMES]: sequence(LOOPBACK, text(tag, name)) };
    const above = { [CONSTRAINTS]: sequence(der(random.pick([0xa0, 0xa1]), subtree)) };
    return random.chance(80) ? [above, {}, below] : [above, below, {}];
  },
  policies(random) {
    const some = <T>(all: readonly T[]): T[] => all.filter(() => random.chance(55));
    const mapping = () => sequence(random.pick(POLICIES), random.pick(POLICIES));
    return [0, 1, 2].map(() => ({
      '2.5.29.32': sequence(...some(POLICIES).map((id) => sequence(id))),
      '2.5.29.36': sequence(...some([0x80, 0x81]).map((tag) => count(tag, random.below(3)))),
      ...(random.chance(30) && { '2.5.29.33': sequence(mapping()) }),
      ...(random.chance(30) && { '2.5.29.54': number(random.below(2)) }),
    }));
  },
};

/** Subjects begin with `prefix`, so that one CA file can serve many cases. */
export function extensionCase(random: Prng, prefix: string, folder: string): ChainCase {
  const [kind, make] = random.pick(Object.entries(KINDS));
  const isCritical = random.chance(25);
  const story = [isCritical ? `${kind}, critical` : kind];
  const root = new Authority(prefix, { folder });
  let [issuer, presented] = [root, ''];
  for (const [level, values] of make(random).entries()) {
    const usual = level < 2 ? { [BASIC]: sequence(YES) } : { [ALT_NAMES]: sequence(LOOPBACK) };
    const all = Object.entries({ ...usual, ...values });
    const extensions = () => all.map(([id, value]) => extension(id, value, isCritical));
    issuer = new Authority(`${prefix} ${level}`, { folder, issuer, extensions });
    presented = issuer.cert + presented;
    story.push(...Object.entries(values).map(([id, it]) => `${level} ${id} ${it.toString('hex')}`));
  }
  const chain = { presented, key: issuer.key, trusted: root.cert, revoked: [] };
  return {
    ...chain,
    story: story.join('; '),
    excuse: kind === 'damaged' ? MALFORMED_EXTENSION : null,
  };
}
