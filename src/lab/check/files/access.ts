/** Reads addresses, pg_hba rules and allowlists. It resolves no names and opens no connection. */

import { BlockList, isIP } from 'node:net';
import { mappingAt } from '../../config/directory.ts';
import type { Settings } from '../../config/options.ts';

/** `maybe` means that the answer depends on something outside the files. */
type Answer = 'yes' | 'maybe' | 'no';

export interface Caller {
  /** The database to connect to, or null for physical replication. */
  readonly database: string | null;
  readonly user: string | undefined;
  /** The caller's IP address or host name. Undefined means an arbitrary remote machine. */
  readonly host: string | undefined;
  /** Whether the server offers TLS. */
  readonly tls: Answer;
  readonly sslmode?: string | undefined;
}

export interface Admission {
  readonly answer: Answer;
  /** Whether the rule that admits the caller requires a password. */
  readonly needsPassword: boolean;
}

const ANSWERS: readonly Answer[] = ['no', 'maybe', 'yes'];
const answerIf = (isTrue: boolean): Answer => (isTrue ? 'yes' : 'no');
const best = (all: readonly Answer[]): Answer => ANSWERS.findLast((a) => all.includes(a)) ?? 'no';
const worst = (all: readonly Answer[]): Answer =>
  ANSWERS.find((answer) => all.includes(answer)) ?? 'yes';

/** The hosts of `a,b:5432` or `[::1]:5432`. */
export function hostsOf(address: unknown): string[] {
  if (typeof address !== 'string') return [];
  const hosts = address.replace(/^\w+:\/\/([^@/]*@)?|(?<!:):\d+\/?$/g, '').split(',');
  return hosts.map((host) => host.trim().replace(/^\[|\]$/g, ''));
}

export const portOf = (address: string | undefined): string | undefined =>
  /(?<!:):(\d+)\/?$/.exec(address ?? '')?.[1];

export const isLoopback = (host: string): boolean =>
  /^(localhost|127\.[\d./]+|::1(\/128)?)$/i.test(host);
export const isWildcard = (host: string): boolean => /^(\*|0\.0\.0\.0|::)$/.test(host);

/** Whether a network, an address or a host name covers `host`. */
function covers(network: string, host: string | undefined): Answer {
  if (network === 'all' || network.toLowerCase() === host?.toLowerCase()) return 'yes';
  if (network === 'localhost' || network === 'samehost') return answerIf(isLoopback(host ?? ''));
  const [base = '', bits] = network.split('/');
  const family = isIP(base);
  const ownFamily = isIP(host ?? '');
  if (family === 0) return 'maybe';
  if (host === undefined || ownFamily === 0) {
    if (family === 4 && bits === '0') return 'yes';
    return isLoopback(network) ? 'no' : 'maybe';
  }
  const [type, bitsMax] = family === 4 ? (['ipv4', 32] as const) : (['ipv6', 128] as const);
  const prefix = Number(bits ?? bitsMax);
  if (!Number.isInteger(prefix) || prefix < 0 || prefix > bitsMax) return 'maybe';
  const list = new BlockList();
  list.addSubnet(base, prefix, type);
  return answerIf(family === ownFamily && list.check(host, type));
}

export const isListed = (networks: readonly unknown[], host: string | undefined): Answer =>
  best(networks.map((network) => covers(String(network), host)));

/** Whether pg_hba `rules` admit the caller. With `sslmode=prefer`, it retries without TLS. */
export function admits(rules: readonly unknown[], caller: Caller): Admission {
  const { tls, sslmode = 'prefer' } = caller;
  const secure = firstMatch(rules, caller, true);
  const attempts = [
    ...(sslmode === 'disable' ? [] : [{ ...secure, answer: worst([secure.answer, tls]) }]),
    ...(/^(require|verify)/.test(sslmode) ? [] : [firstMatch(rules, caller, false)]),
  ];
  const answer = best(attempts.map((attempt) => attempt.answer));
  const open = attempts.filter((attempt) => attempt.answer !== 'no');
  return { answer, needsPassword: answer === 'yes' && open.every((one) => one.needsPassword) };
}

/**
 * Evaluates pg_hba rules. PostgreSQL uses the first match, so every rule that may match, up to the
 * first certain match, is a possible outcome.
 */
function firstMatch(rules: readonly unknown[], caller: Caller, isTls: boolean): Admission {
  const methods: string[] = [];
  let isCertain = false;
  for (const rule of rules) {
    const { match, method } = matchOf(String(rule), caller, isTls);
    if (match !== 'no') methods.push(method);
    isCertain = match === 'yes';
    if (isCertain) break;
  }
  if (!isCertain) methods.push('reject');
  const needsPassword = methods.every((one) => /^(md5|scram-sha-256|password)$/.test(one));
  if (methods.every((method) => method === 'reject')) return { answer: 'no', needsPassword };
  // Methods such as cert and ldap depend on more than the files, so the answer is `yes` only if the
  // last possible match uses trust or a password.
  const isPlain = /^(trust|md5|scram-sha-256|password)$/.test(methods.at(-1) ?? '');
  return { answer: isPlain && !methods.includes('reject') ? 'yes' : 'maybe', needsPassword };
}

function matchOf(rule: string, caller: Caller, isTls: boolean): { match: Answer; method: string } {
  const fields =
    rule
      .replace(/#.*/, '')
      .replace(/,[ \t]+/g, ',')
      .match(/(?:"[^"]*"|[^ \t\r\n])+/g) ?? [];
  const [type = '', databases = '', users = '', address = '', ...rest] = fields;
  if (type.startsWith('include')) return { match: 'maybe', method: 'include' };
  const transports: Readonly<Record<string, Answer>> = {
    host: 'yes',
    hostnogssenc: 'yes',
    hostgssenc: 'maybe',
    hostssl: answerIf(isTls),
    hostnossl: answerIf(!isTls),
  };
  const hasMask = isIP(address) !== 0 && isIP(rest[0] ?? '') !== 0;
  const network = hasMask ? `${address}/${prefixOf(rest[0] ?? '')}` : address;
  const isName = (word: string, name: string | undefined): Answer => {
    if (word === 'all') return 'yes';
    if (name === undefined || /^("?\/|[+@]|same(role|group)$)/.test(word)) return 'maybe';
    return answerIf(word.replaceAll('"', '') === name);
  };
  const isDatabase = (word: string): Answer => {
    // Not even `all` matches a physical replication connection.
    if (caller.database === null)
      return word[0] === '@' ? 'maybe' : answerIf(word === 'replication');
    return word === 'sameuser'
      ? isName(caller.database, caller.user)
      : isName(word, caller.database);
  };
  const match = worst([
    transports[type] ?? 'no',
    best(databases.split(',').map(isDatabase)),
    best(users.split(',').map((word) => isName(word, caller.user))),
    covers(network, caller.host),
  ]);
  return { match, method: rest[hasMask ? 1 : 0] ?? 'reject' };
}

/** The number of bits in an IPv4 mask. Any other mask gives NaN. */
function prefixOf(mask: string): number {
  const bits = mask.split('.').map((byte) => Number(byte).toString(2).padStart(8, '0'));
  return /^1*0*$/.test(bits.join('')) ? bits.join('').replaceAll('0', '').length : Number.NaN;
}

/** If a file has both an `etcd` and an `etcd3` section, Patroni uses `etcd`. */
export const dcsKeyOf = (settings: Settings): string => ('etcd' in settings ? 'etcd' : 'etcd3');

export const etcdOf = (settings: Settings): Settings => mappingAt(settings, dcsKeyOf(settings));

export function etcdHostsOf(settings: Settings): { name: string; port: number }[] {
  const { proxy, url, hosts, host, port = 2379 } = etcdOf(settings);
  return String(proxy ?? url ?? hosts ?? host ?? '')
    .split(',')
    .flatMap((text) => text.trim() || [])
    .map((text) => ({ name: hostsOf(text)[0] ?? '', port: Number(portOf(text) ?? port) }));
}
