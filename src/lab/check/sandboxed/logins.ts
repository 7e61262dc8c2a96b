/**
 * Tests PostgreSQL logins and REST calls between every pair of nodes in a sandbox. The injected
 * failures would not exercise every pair, because not every node becomes the primary in them.
 */

import { join } from 'node:path';
import { must } from '../../../base/assert.ts';
import { isOlder } from '../../../base/patroni-version.ts';
import { type Lab, poll, quiet } from '../../cluster/lab.ts';
import { get } from '../../cluster/nodes.ts';
import { run } from '../../cluster/programs.ts';
import { mappingAt, nameOf, valueAt } from '../../config/directory.ts';
import { isOn } from '../../config/features.ts';
import type { Blueprint } from '../../sandbox/build.ts';
import { type NodeMachine, textOf } from '../../sandbox/layout.ts';
import { LOGINS_FILE } from '../../sandbox/node-files.ts';
import { fails, type Reading } from '../classes.ts';
import { hostsOf } from '../files/access.ts';
import { canBePromoted, DCS, rewindRoleOf } from '../files/cluster-files.ts';
import { FOLLOWING, REWIND, restCallsTo } from '../files/reading.ts';
import { excusesFor } from '../trials/evidence.ts';

/** The timeout for a login. It allows for Patroni restarting a standby to copy a logical slot. */
const LOGIN_MS_MAX = 20_000;
/** The exit code of psql, and of `GET_STATUS`, if the connection fails. */
const CONNECTION_FAILED = 2;
/** A script that calls a REST API, and checks by PostgreSQL's start time which node responded. */
const GET_STATUS = `import json, ssl, sys, urllib.request
url, started, cert, key = sys.argv[1:]
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
if cert: tls.load_cert_chain(cert, key)
try:
    status = json.load(urllib.request.urlopen(url, timeout=5, context=tls))
    assert status.get('postmaster_start_time') == started, 'another node responds'
except Exception as error:
    print('GET %s: %s' % (url, error), file=sys.stderr)
    sys.exit(${CONNECTION_FAILED})`;

type Pair = readonly [client: NodeMachine, server: NodeMachine];

/** Runs a client on the node's machine. Returns why it cannot connect, or null once it can. */
async function refusalOf(lab: Lab, node: string, command: () => Promise<string[]> | string[]) {
  let code: unknown;
  const obstacle = async (): Promise<string | null> => {
    const [program, ...args] = must(lab.sandbox, 'a sandbox').commandOn(node, await command());
    const result = await run(program, args, { timeout: LOGIN_MS_MAX }).catch((error) => error);
    code = result.code;
    return Error.isError(result)
      ? String(Object(result).stderr).replace(/^psql: (error: )?|\n.*/gs, '')
      : null;
  };
  const reason = await poll(lab, quiet, 'a login', obstacle, LOGIN_MS_MAX);
  if (reason === null) return null;
  if (code !== CONNECTION_FAILED) throw new Error(`cannot run a client in the sandbox: ${reason}`);
  const [excuse] = excusesFor(lab, [reason]);
  if (excuse !== undefined) throw new Error(`${reason}; ${excuse.text}`);
  return reason;
}

async function tryLogin(lab: Lab, [client, server]: Pair, use: 'replication' | 'pg_rewind') {
  const role = use === 'replication' ? use : rewindRoleOf(client);
  if (role === undefined || !canBePromoted(server.settings)) return [];
  const { host, port } = server.postgresql.published;
  const [name = host] = hostsOf(valueAt(server.settings, 'postgresql.connect_address'));
  const target = `service=${role} ${role === 'replication' ? 'replication=true' : 'dbname=postgres'}`;
  const reason = await refusalOf(lab, client.node, () => [
    'env',
    `PGSERVICEFILE=${LOGINS_FILE}`,
    join(lab.binDir, 'psql'),
    '-Xw',
    '-h',
    name,
    '-p',
    `${port}`,
    '-d',
    target,
    '-c',
    'SHOW port',
  ]);
  if (reason === null) return [];
  const text = `${nameOf(lab, server.node)} does not admit ${use} from ${nameOf(lab, client.node)}: ${reason}`;
  return [fails(`pg_hba-${use}`, use === 'replication' ? FOLLOWING : REWIND, text)];
}

/**
 * Tests a REST call from one node to another, if Patroni would make it. A leader calls the
 * candidate before a switchover, and calls every node in failsafe mode.
 */
async function tryRest(lab: Lab, [{ node, settings }, server]: Pair, python: string) {
  const isFailsafe = isOn(valueAt(settings, `${DCS}.failsafe_mode`));
  const affects = restCallsTo(server.settings, isFailsafe);
  if (!canBePromoted(settings) || Object.keys(affects).length === 0) return [];
  // Before 3.1.0, Patroni used the `restapi` certificate as a client if `ctl` had none.
  const fallback = isOlder(lab.versions.patroni, '3.1.0') && mappingAt(settings, 'restapi');
  const { certfile, keyfile } = { ...fallback, ...mappingAt(settings, 'ctl') };
  const files = [certfile, keyfile ?? certfile].map((path) => String(path ?? ''));
  const scheme = valueAt(server.settings, 'restapi.certfile') ? 'https' : 'http';
  const url = `${scheme}://${textOf(server.restapi.published)}/patroni`;
  const reason = await refusalOf(lab, node, async () => {
    const status = await get<{ postmaster_start_time: string }>(lab, server.node, '/patroni');
    return [
      'env',
      'no_proxy=*',
      python,
      '-Ic',
      GET_STATUS,
      url,
      status.postmaster_start_time,
      ...files,
    ];
  });
  if (reason === null) return [];
  const text = `${nameOf(lab, node)} cannot call the REST API of ${nameOf(lab, server.node)}`;
  return [fails('restapi-address', affects, `${text}: ${reason}`)];
}

/**
 * Tries replication logins, pg_rewind logins and REST calls between all pairs of nodes. Returns the
 * first refusal of each of the three, with the client's error message.
 */
export async function tryLogins(lab: Lab, { host, layout: { machines } }: Blueprint) {
  const firstRefusal = async (attempt: (pair: Pair) => Promise<Reading[]>) => {
    for (const server of machines) {
      for (const client of machines.filter((one) => one !== server)) {
        const refusals = await attempt([client, server]);
        if (refusals.length > 0) return refusals;
      }
    }
    return [];
  };
  const refusals = await Promise.all([
    firstRefusal((pair) => tryLogin(lab, pair, 'replication')),
    firstRefusal((pair) => tryLogin(lab, pair, 'pg_rewind')),
    firstRefusal((pair) => tryRest(lab, pair, host.python)),
  ]);
  return refusals.flat();
}
