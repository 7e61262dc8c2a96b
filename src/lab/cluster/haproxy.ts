/** Runs an HAProxy that sends clients to the node whose Patroni responds to GET /primary. */

import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { configOf, type Directory, labError, loginOf } from '../config/directory.ts';
import type { Login } from '../observe/sql.ts';
import type { Lab } from './lab.ts';
import { findProgram } from './programs.ts';
import { asUser } from './user.ts';

export const HAPROXY = 'haproxy';

export function findHaproxy(): string {
  const program = findProgram(HAPROXY, ['/usr/sbin']);
  if (program !== undefined) return program;
  throw labError('HAProxy is not installed. On Debian: apt-get install haproxy');
}

/** Returns the login for connecting through HAProxy, whose port is one below pg1's. */
export function haproxyLoginOf(lab: Directory): Login {
  const login = loginOf(lab, 'pg1');
  return { ...login, host: '127.0.0.1', port: login.port - 1 };
}

/** Starts HAProxy. Writes haproxy.cfg only if it is missing, so that the user's edits survive. */
export function startHaproxy(lab: Lab): Promise<void> {
  const file = join(lab.folder, 'haproxy.cfg');
  if (!existsSync(file)) writeFileSync(file, configFile(lab));
  return lab.processes.start(HAPROXY, [findHaproxy(), '-db', '-f', file], asUser(lab.user));
}

function configFile(lab: Directory): string {
  const servers = lab.nodes.map((node) => {
    const { postgresql, restapi } = configOf(lab, node);
    const [, host = '', port] = /^(.*):(\d+)$/.exec(restapi.connect_address) ?? [];
    const check = `check port ${port}${postgresql.connect_address.startsWith(`${host}:`) ? '' : ` addr ${host}`}`;
    const tls = restapi.certfile ? ' check-ssl verify none' : '';
    return `  server ${node} ${postgresql.connect_address} ${check}${tls}\n`;
  });
  return `global
  maxconn 100

listen primary
  bind 127.0.0.1:${haproxyLoginOf(lab).port}
  mode tcp
  timeout connect 4s
  timeout client 30m
  timeout server 30m
  option httpchk GET /primary
  http-check expect status 200
  # After three failed checks, a node gets no new connections and loses its open ones.
  default-server inter 3s fall 3 rise 2 on-marked-down shutdown-sessions
${servers.join('')}`;
}
