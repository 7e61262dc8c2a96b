// Each rule of Go's verifier, with a chain that just meets it and one that just breaks it.
// test/compat/chains.slow.test.ts compares the rules with etcd itself.
import { X509Certificate } from 'node:crypto';
import { expect, it } from 'vitest';
import {
  Authority,
  type Certificate,
  type CertificateOptions,
  ecKeys,
  extension,
  rsaKeys,
  Usage,
} from '../../test/support/certificates.ts';
import { hostnameProblem } from './certificate.ts';
import { chainProblem } from './chain.ts';
import { der, derOid, Tag } from './der.ts';
import { Trust } from './trust.ts';

type Chain = Partial<Record<'root' | 'team' | 'leaf', CertificateOptions>>;

const KEYS = { root: ecKeys(), team: ecKeys(), leaf: ecKeys() };

/** A client presents its certificate and the intermediate CA `team`. Only the root is trusted. */
function problemOf(chain: Chain): string | null {
  const root = new Authority('root', { keys: KEYS.root, ...chain.root });
  const team = new Authority('team', { keys: KEYS.team, issuer: root, ...chain.team });
  const leaf = team.issue({ keys: KEYS.leaf, ...chain.leaf });
  return verify(root, leaf, team);
}

function verify(root: Certificate, leaf: Certificate, ...issuers: Certificate[]): string | null {
  const load = ({ cert }: Certificate) => new X509Certificate(cert);
  const presented = [load(leaf), ...issuers.map(load)] as const;
  return chainProblem(presented, {
    trust: new Trust([root.cert]),
    role: 'client',
    nowMs: Date.now(),
  });
}

const sequence = (...items: Buffer[]) => der(Tag.SEQUENCE, ...items);
const adding = (...more: Buffer[]): CertificateOptions => ({
  extensions: (usual) => [...usual, ...more],
});
const keyUsage = (bits: number) =>
  adding(extension('2.5.29.15', der(Tag.BIT_STRING, Buffer.of(0, bits))));
const policy = (id: string) => extension('2.5.29.32', sequence(sequence(derOid(id))));
const NEEDS_POLICY = adding(
  policy('1.2.3'),
  extension('2.5.29.36', sequence(der(0x80, Buffer.of(0)))),
);
const VERSION_1 = { extensions: () => [] };

function pathLength(max: number): CertificateOptions {
  const fields = sequence(der(Tag.BOOLEAN, Buffer.of(0xff)), der(Tag.INTEGER, Buffer.of(max)));
  return { extensions: () => [extension('2.5.29.19', fields)] };
}

it.each<[string, Chain]>([
  ['a path length that is just enough', { root: pathLength(1), team: pathLength(0) }],
  ['a CA whose key may sign certificates', { team: keyUsage(0x04) }],
  ['a CA for clients', { team: { usages: [Usage.client] } }],
  ['a root of version 1', { root: VERSION_1 }],
  ['a required policy', { team: NEEDS_POLICY, leaf: adding(policy('1.2.3')) }],
])('a chain with %s is accepted', (_, chain) => {
  expect(problemOf(chain)).toBeNull();
});

it.each<[string, Chain, string]>([
  ['too many intermediates', { root: pathLength(0) }, 'path length'],
  ['a CA whose key may not sign certificates', { team: keyUsage(0x82) }, 'cannot sign'],
  ['an intermediate that is no CA', { team: { isAuthority: false } }, 'cannot sign'],
  ['a root that is no CA', { root: { isAuthority: false } }, 'cannot sign'],
  ['an intermediate of version 1', { team: VERSION_1 }, 'cannot sign'],
  ['a CA for servers only', { team: { usages: [Usage.server] } }, 'key usage'],
  ['an expired intermediate', { team: { validDays: [-2, -0.001] } }, 'expired'],
  ['a root that is not valid yet', { root: { validDays: [0.01, 2] } }, 'not yet valid'],
  ['an unknown critical extension in a CA', { team: { unknownCritical: true } }, 'critical'],
  ['a SHA-1 signature on the leaf', { leaf: { hash: 'sha1' } }, 'SHA-1'],
  ['a SHA-1 signature on the intermediate', { team: { hash: 'sha1' } }, 'SHA-1'],
  ['a short RSA key in a CA', { team: { keys: rsaKeys(512) } }, 'shorter than 1024'],
  ['a negative serial number', { leaf: { isSerialNegative: true } }, 'negative serial'],
  ['a repeated extension', { leaf: adding(policy('1.2.3'), policy('1.2.4')) }, 'duplicate'],
  [
    'another policy than required',
    { team: NEEDS_POLICY, leaf: adding(policy('1.2.4')) },
    'policies',
  ],
])('a chain with %s is refused', (_, chain, reason) => {
  expect(problemOf(chain)).toContain(reason);
});

it.each(['root', 'team'])(
  'a chain is refused if the signature of its %s is made with another key',
  (forged) => {
    const root = new Authority('root', { keys: KEYS.root });
    const forger = new Authority(forged, { keys: KEYS.leaf });
    const team = new Authority('team', {
      keys: KEYS.team,
      issuer: forged === 'root' ? forger : root,
    });
    const leaf = (forged === 'team' ? forger : team).issue();
    expect(verify(root, leaf, team, forger)).toContain('unknown authority');
    expect(verify(root, forger)).toContain('unknown authority');
  },
);

const email = (text: string) => der(0x81, Buffer.from(text));
const dns = (text: string) => der(0x82, Buffer.from(text));
const uri = (text: string) => der(0x86, Buffer.from(text));
const ip = (...bytes: number[]) => der(0x87, Buffer.from(bytes));
const PERMITTED = 0xa0;
const EXCLUDED = 0xa1;

it.each([
  ['a permitted domain', PERMITTED, dns('a.test'), dns('x.a.test'), dns('xa.test')],
  ['an excluded domain', EXCLUDED, dns('a.test'), dns('xa.test'), dns('A.test')],
  [
    'an excluded host that a wildcard covers',
    EXCLUDED,
    dns('x.a.test'),
    dns('*.b.test'),
    dns('*.a.test'),
  ],
  [
    'a permitted network',
    PERMITTED,
    ip(10, 1, 0, 0, 255, 255, 0, 0),
    ip(10, 1, 2, 3),
    ip(10, 2, 2, 3),
  ],
  ['a permitted mailbox', PERMITTED, email('x@a.test'), email('x@a.test'), email('y@a.test')],
  [
    'a permitted host of URIs',
    PERMITTED,
    uri('a.test'),
    uri('spiffe://a.test/x'),
    uri('spiffe://10.0.0.1/x'),
  ],
])(
  "a root's name constraint on %s applies to every name of a leaf",
  (_, kind, subtree, right, wrong) => {
    const root = adding(extension('2.5.29.30', sequence(der(kind, sequence(subtree)))));
    const named = (...names: Buffer[]) => ({
      extensions: () => [extension('2.5.29.17', sequence(...names))],
    });
    expect(problemOf({ root, leaf: named(right) })).toBeNull();
    expect(problemOf({ root, leaf: named(right, wrong) })).toContain('not authorized to sign');
  },
);

it('a certificate is valid only for its names, and a wildcard stands for the first label alone', () => {
  const names = ['*.a.test', 'x.*.test', 'host.test', '10.0.0.1'];
  const cert = new X509Certificate(new Authority('common.test', { names }).cert);
  const right = ['x.a.test', 'HOST.test.', '10.0.0.1', '::ffff:10.0.0.1'];
  const wrong = [
    'a.test',
    'x.y.a.test',
    'x.b.test',
    'host.test.other',
    'myhost.test',
    'common.test',
    '10.0.0.10',
  ];
  expect([...right, ...wrong].filter((host) => hostnameProblem(cert, host) === null)).toEqual(
    right,
  );
});
