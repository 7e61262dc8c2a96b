/** The `tls` and `auth` options: a certificate, users, and what a client needs to connect. */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads';
import { ValueError } from '../../../base/value-error.ts';
import type { EtcdClient } from '../../../client/client.ts';
import { ClientError } from '../../../client/errors.ts';
import { checkFields } from '../../../config/check-fields.ts';
import { systemClock } from '../../../platform/clock.ts';
import { makeAuthority, type PemPair } from '../../../tls/issue.ts';

/** The users that the option `auth` creates before it enables authentication. */
export interface AuthOptions {
  /** The password of the user `root`. Default: `root`. */
  readonly rootPassword?: string;
  /** Additional users by name. Each gets a role of the same name. Default: none. */
  readonly users?: Readonly<Record<string, AuthUser>>;
}

/** A user of `AuthOptions`, with the keys that it may access. */
export interface AuthUser {
  /** The user's password, which must not be empty. */
  readonly password: string;
  /** Key prefixes that the user may read. Default: none. */
  readonly read?: readonly string[];
  /** Key prefixes that the user may read and write. Default: none. */
  readonly readWrite?: readonly string[];
}

const ROOT = 'root';

export function checkAuth(auth: boolean | AuthOptions = false): void {
  if (typeof auth === 'boolean') return;
  checkFields('auth', auth, { rootPassword: 'a string', users: 'an object' });
  if (auth.rootPassword === '') throw new ValueError('auth.rootPassword must not be empty');
  for (const [name, user] of Object.entries(auth.users ?? {})) {
    const what = `auth.users.${name}`;
    checkFields(what, user, { password: 'a string', read: 'an array', readWrite: 'an array' });
    if (name === ROOT) throw new ValueError(`${what} is reserved: set auth.rootPassword`);
    if (!user.password) throw new ValueError(`${what} needs a password`);
  }
}

export function rootLogin(auth: true | AuthOptions): { username: string; password: string } {
  return { username: ROOT, password: auth === true ? ROOT : (auth.rootPassword ?? ROOT) };
}

/** Creates the users that are missing and enables authentication, unless it is enabled already. */
export async function enableAuth({ auth }: EtcdClient, given: true | AuthOptions): Promise<void> {
  // etcd 3.4 cannot be asked, but the steps below may be repeated there.
  const unknown = (error: unknown): boolean => {
    if (error instanceof ClientError && error.code === 'UNIMPLEMENTED') return false;
    throw error;
  };
  if (await auth.isEnabled().catch(unknown)) return;
  const wanted = { [ROOT]: rootLogin(given), ...(given === true ? {} : given.users) };
  const users = await auth.users();
  const roles = await auth.roles();
  for (const [name, { password, read = [], readWrite = [] }] of Object.entries<AuthUser>(wanted)) {
    if (!users.includes(name)) await auth.addUser(name, password);
    if (!roles.includes(name)) await auth.addRole(name);
    await auth.grantRole(name, name);
    for (const prefix of read) await auth.grantPermission(name, 'read', { prefix });
    for (const prefix of readWrite) await auth.grantPermission(name, 'readwrite', { prefix });
  }
  await auth.enable();
}

export interface Certificate {
  /** The certificate of the CA in PEM format. */
  readonly ca: string;
  readonly caFile: string;
  readonly files: { readonly certFile: string; readonly keyFile: string };
}

type Issued = PemPair & { readonly ca: string };

/**
 * Returns one certificate per host, for this thread and those that it starts later, so that a client
 * that trusts a member also trusts its forks.
 */
export function certificateFor(host = '127.0.0.1'): Issued {
  const key = `etcd-node certificate for ${host}`;
  const known = getEnvironmentData(key) as Issued | undefined;
  if (known !== undefined) return known;
  const authority = makeAuthority('etcd-node-ca', 10, systemClock.now());
  const names = [...new Set(['localhost', '127.0.0.1', '::1', host])];
  const pair = { ...authority.issue('etcd-node', names), ca: authority.cert };
  setEnvironmentData(key, pair);
  return pair;
}

export function writeCertificate(dir: string, host?: string): Certificate {
  const pair = certificateFor(host);
  const caFile = join(dir, 'ca.pem');
  const files = { certFile: join(dir, 'cert.pem'), keyFile: join(dir, 'key.pem') };
  writeFileSync(caFile, pair.ca);
  // Append the CA to complete the chain. Otherwise the member loads the system's CAs to look for
  // the issuer, which is slow.
  writeFileSync(files.certFile, pair.cert + pair.ca);
  writeFileSync(files.keyFile, pair.key, { mode: 0o600 });
  return { ca: pair.ca, caFile, files };
}
