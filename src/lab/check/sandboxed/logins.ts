/** Lets each node of a sandbox log in at each other one, since the failures promote only some. */

import { join } from 'node:path';
import { must } from '../../../base/assert.ts';
import { type Lab, poll, quiet } from '../../cluster/lab.ts';
import { run } from '../../cluster/programs.ts';
import { nameOf, valueAt } from '../../config/directory.ts';
import { isOn } from '../../config/features.ts';
import type { Layout, NodeMachine } from '../../sandbox/layout.ts';
import { LOGINS_FILE } from '../../sandbox/node-files.ts';
import { hostsOf } from '../files/access.ts';
import { canBePromoted, postgresqlOf } from '../files/cluster-files.ts';
import { FOLLOWING, fails, REWIND, type Reading } from '../files/reading.ts';

/** Long enough for the restart in which a new standby copies a logical slot. */
const LOGIN_MS_MAX = 20_000;
const CONNECTION_FAILED = 2;

async function tryLogin(lab: Lab, client: NodeMachine, server: NodeMachine, role: string) {
  const { host, port } = server.postgresql.published;
  const [name = host] = hostsOf(valueAt(server.settings, 'postgresql.connect_address'));
  const target = `service=${role} ${role === 'replication' ? 'replication=true' : 'dbname=postgres'}`;
  const [program, ...args] = must(lab.sandbox, 'it is a sandbox').commandOn(client.node, [
    ...['env', `PGSERVICEFILE=${LOGINS_FILE}`, join(lab.binDir, 'psql'), '-Xw'],
    ...['-h', name, '-p', `${port}`, '-d', target, '-c', 'SHOW port'],
  ]);
  let code: unknown;
  const obstacle = () =>
    run(program, args, { timeout: LOGIN_MS_MAX }).then(
      () => null,
      (error) => {
        code = error.code;
        return String(error.stderr).replace(/^psql: (error: )?|\n.*/gs, '');
      },
    );
  const reason = await poll(lab, quiet, 'a login', obstacle, LOGIN_MS_MAX);
  if (reason === null) return [];
  if (code !== CONNECTION_FAILED) throw new Error(`cannot run psql in the sandbox: ${reason}`);
  const use = role === 'replication' ? role : 'pg_rewind';
  const [from, to] = [client, server].map(({ node }) => nameOf(lab, node));
  return [
    fails(
      `pg_hba-${use}`,
      use === 'replication' ? FOLLOWING : REWIND,
      `${to} does not admit ${use} from ${from}: ${reason}`,
    ),
  ];
}

/** Returns the first refusal of each kind, with the message of libpq. */
export async function tryLogins(lab: Lab, { machines }: Layout): Promise<Reading[]> {
  const rewindRoleOf = (client: NodeMachine): string | false =>
    isOn(postgresqlOf(client, 'use_pg_rewind')) &&
    (valueAt(client.settings, 'postgresql.authentication.rewind.username')
      ? 'rewind'
      : 'superuser');
  const firstRefusal = async (roleOf: typeof rewindRoleOf): Promise<Reading[]> => {
    for (const server of machines.filter(({ settings }) => canBePromoted(settings))) {
      for (const client of machines.filter((one) => one !== server)) {
        const role = roleOf(client);
        const refusals = role ? await tryLogin(lab, client, server, role) : [];
        if (refusals.length > 0) return refusals;
      }
    }
    return [];
  };
  return (await Promise.all([() => 'replication', rewindRoleOf].map(firstRefusal))).flat();
}
