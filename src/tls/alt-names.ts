/** Validates subject alternative names and name constraints by Go's syntax rules. */

import { isAscii } from 'node:buffer';
import { isIP, isIPv6 } from 'node:net';
import type { DerItem } from './der.ts';

/** The DER tags of the alternative name types that Go supports. */
export const NameTag = { EMAIL: 0x81, DNS: 0x82, URI: 0x86, IP: 0x87 } as const;

export function isKnownName({ tag }: DerItem): boolean {
  return Object.values<number>(NameTag).includes(tag);
}

export function isValidAltName(name: DerItem): boolean {
  const { tag, content } = name;
  if (tag === NameTag.IP) return content.length === 4 || content.length === 16;
  if (tag === NameTag.URI && uriHost(content.toString('latin1')) === null) return false;
  return !isKnownName(name) || isAscii(content);
}

export function isValidSubtree(subtree: DerItem): boolean {
  const { tag, content } = subtree;
  if (!isKnownName(subtree)) return true;
  if (tag === NameTag.IP) {
    const mask = content.toString('hex').slice(content.length);
    return (content.length === 8 || content.length === 32) && /^f*[8ce]?0*$/.test(mask);
  }
  const text = content.toString('latin1');
  if (tag === NameTag.EMAIL && text.includes('@')) return isAscii(content) && !!mailboxOf(text);
  return !(tag === NameTag.URI && isIP(text) !== 0) && isDomain(text.replace(/^\.(?=.)/, ''));
}

/** Whether `text` is empty, or consists of dot-separated labels of visible ASCII. */
export function isDomain(text: string): boolean {
  return text === '' || text.split('.').every((label) => /^[!-~]+$/.test(label));
}

const MAILBOX = /^(?:"((?:[^"\\\0\t\n\r]|\\[^\0\n\r])*)"|((?:[\w!#-'*+\-./=?^`{-~]|\\.)+))@(.*)$/s;

/** The parts of an RFC 2821 address, ready to be compared. Null if it is malformed. */
export function mailboxOf(text: string): { user: string; domain: string } | null {
  const [, quoted, atoms, domain] = MAILBOX.exec(text) ?? [];
  if (domain === undefined || !isDomain(domain)) return null;
  const user = (quoted ?? atoms ?? '').replace(/\\(.)/gs, '$1');
  if (atoms !== undefined && user.split('.').includes('')) return null;
  return { user, domain: domain.toLowerCase() };
}

const URI = /^(?:([a-z][a-z\d+.-]*):)?(?:\/\/([^/?#]*))?([^?#]*)([^#]*)(.*)$/is;
const BAD_ESCAPE = /%(?![\da-f]{2})/i;

/**
 * Returns a URI's host and port, or '' if it has no host. Returns null if Go would reject the URI
 * in a certificate.
 */
export function uriHost(text: string): string | null {
  const [, scheme, authority, path = '', query = '', fragment = ''] = URI.exec(text) ?? [];
  if (/[^ -~]/.test(path + query) || BAD_ESCAPE.test(fragment)) return null;
  const isOpaque = scheme !== undefined && !path.startsWith('/');
  if (!isOpaque && (BAD_ESCAPE.test(path) || /^[^/]*:/.test(path))) return null;
  if (authority === undefined) return '';
  const user = authority.slice(0, authority.lastIndexOf('@') + 1);
  if (/[^\w!$-.:;=@~]/.test(user) || BAD_ESCAPE.test(user)) return null;
  const host = authority.slice(user.length);
  return isHost(host, scheme ?? '') ? host.replaceAll('%25', '%') : null;
}

function isHost(host: string, scheme: string): boolean {
  if (!isDomain(host) || /[^\w!"$-.:->[\]~]|%(?!25)|.\[/.test(host)) return false;
  if (host.startsWith('[')) {
    return isIPv6(/^\[([^%]*)(?:%25.+)?\](?::\d*)?$/.exec(host)?.[1] ?? '');
  }
  // Schemes other than HTTP may list several hosts, so their port follows the last colon.
  const colon = /^https?$/i.test(scheme) ? host.indexOf(':') : host.lastIndexOf(':');
  return colon < 0 || /^\d*$/.test(host.slice(colon + 1));
}
