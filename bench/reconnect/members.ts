/** Three members with mutual TLS and passwords, as Pigsty sets them up. */

import { mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { createSecureContext, type SecureContext } from 'node:tls';
import { Authority, type KeyPair } from '../../test/support/certificates.ts';
import { freeAddresses } from '../../test/support/member-flags.ts';
import { type Server, serversOf } from '../../test/support/server.ts';
import { SHIPPED_SETTINGS } from '../../test/support/shipped.ts';
import { leaderAmong } from '../cluster.ts';
import { inParallel, killedAtExit, until } from '../processes.ts';
import type { Side } from '../sides.ts';
import { Client } from './client.ts';

export const PASSWORD = 'secret';
/** This hash of the password has the default cost of 10, whatever `--bcrypt-cost` is. */
const HASH = '$2a$10$2J8fjz/1GM5oTOnZZCfKiOt1G9/4/LD1vH2wVq2JygB7YEL0f25bC';
const ADMIN_MS_MAX = 30_000;

export interface Certificates {
  readonly flags: readonly string[];
  readonly client: SecureContext;
}

/** The clients always get a P-256 key, which spares the load generator's CPU time. */
export function issueCertificates(folder: string, newKeys: () => KeyPair): Certificates {
  const ca = new Authority('benchmark CA', { folder, keys: newKeys() });
  const server = ca.issue({ commonName: 'etcd', keys: newKeys() });
  const { cert, key } = ca.issue({ commonName: 'patroni' });
  return {
    flags: ['--', '--peer-'].flatMap((prefix) => [
      `${prefix}cert-file=${server.certFile}`,
      `${prefix}key-file=${server.keyFile}`,
      `${prefix}trusted-ca-file=${ca.certFile}`,
    ]),
    client: createSecureContext({ ca: ca.cert, cert, key, ecdhCurve: 'X25519:P-256' }),
  };
}

export function rangeOf(scope: string): object {
  return { key: btoa(`/pg/${scope}/`), range_end: btoa(`/pg/${scope}0`) };
}

export class Member {
  readonly port: number;
  readonly #server: Server;
  readonly #admin: Client;

  constructor(server: Server, { client }: Certificates) {
    this.port = server.port;
    this.#server = server;
    this.#admin = new Client(client, ADMIN_MS_MAX);
    this.start();
  }

  start(): void {
    killedAtExit(this.#server.spawn());
  }

  async stop(signal: NodeJS.Signals): Promise<void> {
    this.#admin.close();
    await this.#server.process.shutDown(signal, ADMIN_MS_MAX);
  }

  /** Rejects unless the call succeeds. */
  async call(path: string, body: object = {}, token = '') {
    const reply = await this.#admin.post({ port: this.port, path, body, token }, ADMIN_MS_MAX);
    if (reply?.status !== 200) throw new Error(`${path}: ${reply?.text ?? 'no response'}`);
    return JSON.parse(reply.text);
  }

  async rootToken(): Promise<string> {
    return (await this.call('auth/authenticate', { name: 'root', password: PASSWORD })).token;
  }

  /** Returns whether the member responds to a call at all, which it does once it has joined. */
  async responds(): Promise<boolean> {
    const call = { port: this.port, path: 'maintenance/status', body: {} };
    return (await this.#admin.post(call, 2000)) !== null;
  }
}

export class Members {
  readonly all: Member[] = [];
  readonly #directory: string;

  constructor(parent: string) {
    this.#directory = mkdtempSync(join(parent, 'members-'));
  }

  async start(side: Side, certificates: Certificates): Promise<void> {
    const members = (await freeAddresses(3, 'https')).map((address) => ({
      ...address,
      dataDir: join(this.#directory, address.name),
      flags: [
        ...certificates.flags,
        // Reading the log from a pipe would take the load generator's time.
        `--log-outputs=${join(this.#directory, `${address.name}.log`)}`,
        // The low cost only shortens the setup. The nodes' users get `HASH`.
        '--bcrypt-cost=4',
      ],
    }));
    for (const server of serversOf(members, { command: side.server, env: SHIPPED_SETTINGS })) {
      this.all.push(new Member(server, certificates));
    }
    for (const member of this.all) await until('a member starts', () => member.responds());
  }

  /** Gives each user a role with a prefix of its own. */
  async enableAuth(users: readonly string[]): Promise<void> {
    const leader = await this.leader('');
    await inParallel(users.length + 1, 16, async (i) => {
      const name = users[i] ?? 'root';
      await leader.call('auth/role/add', { name });
      await leader.call('auth/user/add', { name, password: PASSWORD });
      await leader.call('auth/user/grant', { user: name, role: name });
      if (name === 'root') return;
      const perm = { permType: 'READWRITE', ...rangeOf(name) };
      await leader.call('auth/role/grant', { name, perm });
      await leader.call('auth/user/changepw', { name, hashedPassword: btoa(HASH) });
    });
    await leader.call('auth/enable');
  }

  leader(token: string): Promise<Member> {
    return leaderAmong(this.all, async (member) => {
      const { header, leader } = await member.call('maintenance/status', {}, token);
      return header.member_id === leader;
    });
  }

  async remove(): Promise<void> {
    await Promise.all(this.all.map((member) => member.stop('SIGKILL')));
    rmSync(this.#directory, { recursive: true });
  }
}
