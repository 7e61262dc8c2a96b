/**
 * Checks the alternative names in a certificate chain against a CA's name constraints, as Go does.
 */

import { isIP } from 'node:net';
import { isDomain, mailboxOf, NameTag, uriHost } from './alt-names.ts';
import type { DerItem } from './der.ts';
import type { ParsedCertificate } from './parsed-certificate.ts';

export function permitsNames(ca: ParsedCertificate, { altNames }: ParsedCertificate): boolean {
  const { permitted, excluded } = ca;
  if (permitted.length + excluded.length === 0) return true;
  return altNames.every((name) => {
    const ofKind = ({ tag }: DerItem): boolean => tag === name.tag;
    const isWithin = matcherOf(name);
    if (isWithin === null) return false;
    if (excluded.filter(ofKind).some(({ content }) => isWithin(content, true))) return false;
    const allowed = permitted.filter(ofKind);
    return allowed.length === 0 || allowed.some(({ content }) => isWithin(content, false));
  });
}

type Matcher = (subtree: Buffer, isExclusion: boolean) => boolean;

/**
 * Returns a function that tests whether this name is within a constraint's subtree. Returns null if
 * the name cannot be compared; no CA with name constraints may sign such a name.
 */
function matcherOf({ tag, content }: DerItem): Matcher | null {
  const text = content.toString('latin1');
  if (tag === NameTag.IP) {
    // An IP constraint is an address followed by its netmask.
    const size = content.length;
    return (subtree) =>
      subtree.length === 2 * size &&
      content.every((byte, i) => ((byte ^ (subtree[i] ?? 0)) & (subtree[size + i] ?? 0)) === 0);
  }
  if (tag === NameTag.DNS) return domainMatcher(text);
  if (tag === NameTag.URI) {
    const [, host] = /^([^:]+$|[^:[\]]*(?=:\d*$))/.exec(uriHost(text) ?? '') ?? [];
    return host !== undefined && isIP(host) === 0 ? domainMatcher(host) : null;
  }
  if (tag === NameTag.EMAIL) {
    const mailbox = mailboxOf(text);
    const isInDomain = mailbox && domainMatcher(mailbox.domain);
    if (mailbox === null || isInDomain === null) return null;
    return (subtree, isExclusion) => {
      const exact = mailboxOf(subtree.toString('latin1'));
      if (exact === null) return isInDomain(subtree, isExclusion);
      return exact.user === mailbox.user && exact.domain === mailbox.domain;
    };
  }
  // Go ignores other types of names, so they are always permitted and never excluded.
  return (_, isExclusion) => !isExclusion;
}

function domainMatcher(domain: string): Matcher | null {
  if (!isDomain(domain)) return null;
  const name = domain.toLowerCase();
  const parentOf = (text: string): string => text.replace(/^[^.]*/, '');
  return (subtree, isExclusion) => {
    const base = subtree.toString('latin1').toLowerCase();
    // Exclude a wildcard name if it could match the excluded name.
    if (isExclusion && /^\*.*\./.test(name) && parentOf(name) === parentOf(base)) return true;
    return base === '' || name === base || name.endsWith(base.startsWith('.') ? base : `.${base}`);
  };
}
