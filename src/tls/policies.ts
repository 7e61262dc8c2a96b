/**
 * Validates the certificate policies along a chain (RFC 5280, 6.1). etcd requires no particular
 * policy, so it only matters whether any policy stays valid. The deepest level of the RFC's policy
 * tree shows that, and the other levels are not kept.
 */

import { oid } from './der-cursor.ts';
import type { ParsedCertificate } from './parsed-certificate.ts';

const ANY = oid('2.5.29.32.0');

/** Whether `path` meets its policy constraints. It starts at the leaf and omits the trusted CA. */
export function hasValidPolicies(path: readonly ParsedCertificate[]): boolean {
  const [leaf, ...cas] = path;
  if (leaf === undefined) return true;
  let expected = new Set([ANY]);
  let untilRequired = Infinity;
  let untilNoMapping = Infinity;
  let untilNoAny = Infinity;
  let allHavePolicies = true;
  for (const ca of cas.reverse()) {
    const isSelfIssued = ca.subject === ca.issuer;
    const valid = validPolicies(ca, expected, untilNoAny > 0 || isSelfIssued);
    const mappings = untilNoMapping > 0 ? ca.policyMappings : [];
    allHavePolicies &&= ca.policies.length > 0;
    if (allHavePolicies && mappings.flat().includes(ANY)) return false;
    expected = new Set(valid);
    for (const [from] of ca.policyMappings) expected.delete(from);
    for (const [, to] of mappings.filter(([from]) => valid.has(from))) expected.add(to);
    const step = isSelfIssued ? 0 : 1;
    untilRequired = Math.min(untilRequired - step, ca.requireExplicitPolicy);
    untilNoMapping = Math.min(untilNoMapping - step, ca.inhibitPolicyMapping);
    untilNoAny = Math.min(untilNoAny - step, ca.inhibitAnyPolicy);
  }
  const isRequired = untilRequired <= 1 || leaf.requireExplicitPolicy === 0;
  return !isRequired || validPolicies(leaf, expected, untilNoAny > 0).size > 0;
}

function validPolicies(
  { policies }: ParsedCertificate,
  expected: ReadonlySet<string>,
  allowsAny: boolean,
): ReadonlySet<string> {
  const named = policies.filter((id) => id !== ANY && (expected.has(id) || expected.has(ANY)));
  return new Set(allowsAny && policies.includes(ANY) ? [...named, ...expected] : named);
}
