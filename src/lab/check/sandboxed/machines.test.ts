import { expect, it } from 'vitest';
import { clusterOf } from '../../../../test/support/lab-result.ts';
import { A, B, filesWith, soundFile, withValues } from '../../../../test/support/patroni-rules.ts';
import { valueAt } from '../../config/directory.ts';
import type { Settings } from '../../config/options.ts';
import { NoSandbox } from '../../sandbox/layout.ts';
import { ClusterFiles } from '../files/cluster-files.ts';
import { REPLICATOR, readingsOf } from '../files/reading.ts';
import { NO_SUPPLEMENTS } from '../files/supplements.ts';
import { layoutOf } from './machines.ts';

const HBA = 'bootstrap.dcs.postgresql.pg_hba';
const only = (...hosts: string[]) => hosts.map((host) => `host all,replication all ${host} md5`);
const single = (values: Settings) => clusterOf(withValues(soundFile('db-a', A), values));
const LANGUAGE = 'postgresql.parameters.lc_messages';
const addressesOf = (cluster: ClusterFiles, nodes = 3) =>
  layoutOf(cluster, { nodes }).machines.map(({ addresses }) => addresses[0]);
const idsOf = (cluster: ClusterFiles) =>
  layoutOf(cluster, { nodes: 2 }).readings.map(({ id }) => id);

it("the sandbox leaves complete Patroni files unchanged, except for pg_hba rules for the lab's clients and the log's format", () => {
  const both = {
    'postgresql.data_dir': '/pg',
    'postgresql.parameters.unix_socket_directories': '.',
  };
  const files = filesWith({ both });
  const { machines, changes } = layoutOf(clusterOf(...files), { nodes: 2 });
  const rules = [
    expect.stringContaining('198.18.0.1/32'),
    expect.stringContaining('127.198.18.1/32'),
  ];
  expect(machines.map(({ settings }) => settings)).toEqual(
    files.map((file) =>
      withValues(file, {
        'postgresql.pg_hba': [rules, valueAt(file, HBA)].flat(),
        [LANGUAGE]: 'C',
        'postgresql.parameters.log_line_prefix': '%m [%p] %q(session) ',
      }),
    ),
  );
  expect(changes.filter(({ reason }) => !/system/.test(reason)).map(({ path }) => path)).toEqual([
    'postgresql.pg_hba',
    LANGUAGE,
    'postgresql.parameters.log_line_prefix',
    "the socket's lock file",
    'the network',
    'directories, database and roles',
    'etcd',
  ]);
});

it.each<Settings>([
  { 'bootstrap.initdb': [{ locale: 'de_DE.UTF-8' }] },
  { [LANGUAGE]: 'de_DE.UTF-8' },
  { [`bootstrap.dcs.${LANGUAGE}`]: 'de_DE.UTF-8' },
])('PostgreSQL logs in English in the sandbox, although the file has %j', (values) => {
  const { machines, readings } = layoutOf(clusterOf(...filesWith({ both: values })), { nodes: 2 });
  expect(machines.map(({ settings }) => valueAt(settings, LANGUAGE))).toEqual(['C', 'C']);
  expect(readings).toEqual([]);
});

it('the sandbox supplies values for placeholders, until --env has the variables that its finding names', () => {
  const values = {
    PATRONI_NAME: ['name', 'db-a'],
    PATRONI_POSTGRESQL_CONNECT_ADDRESS: ['postgresql.connect_address', `${A}:5432`],
    PATRONI_RESTAPI_LISTEN: ['restapi.listen', '0.0.0.0:8008'],
    PATRONI_REPLICATION_USERNAME: ['postgresql.authentication.replication.username', 'replicator'],
    PATRONI_ETCD3_HOSTS: ['etcd3.hosts', '10.0.1.1:2379'],
  };
  const entries = Object.entries(values);
  const { sources } = single(Object.fromEntries(entries.map(([, [path]]) => [path, '$VALUE'])));
  const layoutWith = (variables: Record<string, string>) =>
    layoutOf(new ClusterFiles(sources, { ...NO_SUPPLEMENTS, variables: [variables] }), {
      nodes: 2,
    });
  const open = layoutWith({ VALUE: 'db-a' });
  expect(JSON.stringify(open.machines.map(({ settings }) => settings))).not.toContain('$VALUE');
  expect(open.readings.filter(({ status }) => status === 'failed')).toEqual([]);
  const finding = open.readings.find(({ id }) => id === 'placeholder');
  expect(finding?.status).toBe('unknown');
  expect(finding?.text.match(/PATRONI_\w+/g)?.sort()).toEqual(Object.keys(values).sort());
  const given = layoutWith(
    Object.fromEntries(entries.map(([name, [, value = '']]) => [name, value])),
  );
  expect(given.machines[0]?.addresses[0]).toBe(A);
  expect(given.readings.map(({ id }) => id)).not.toContain('placeholder');
});

it.each([
  ['host replication copier all md5', 'copier'],
  ['host all,replication all all md5', 'replicator'],
])('the sandbox supplies a missing replication user whom "%s" admits', (rule, username) => {
  const cluster = single({ 'postgresql.authentication.replication': null, [HBA]: [rule] });
  const { machines } = layoutOf(cluster, { nodes: 2 });
  expect(valueAt(machines[1]?.settings, REPLICATOR)).toBe(username);
  expect(idsOf(cluster)).toContain('no-user');
});

it.each<[Settings, string[]]>([
  [{}, [A, B, '10.0.0.3']],
  [{ [HBA]: only(`${A}/32`, '10.7.0.9/32', '10.8.0.9/32') }, [A, '10.7.0.9', '10.8.0.9']],
  [{ 'restapi.allowlist': [A, '10.0.0.77', '10.0.0.99'] }, [A, '10.0.0.77', '10.0.0.99']],
  [{ 'etcd3.hosts': `${A},10.0.0.50,10.0.0.60` }, [A, '10.0.0.50', '10.0.0.60']],
  [{ 'etcd3.hosts': `${B},10.0.0.3,10.0.0.4` }, [A, '10.0.0.5', '10.0.0.6']],
])(
  "the sandbox infers the other nodes' addresses from one node's file with the settings %j",
  (values, addresses) => {
    expect(addressesOf(single(values))).toEqual(addresses);
    expect(idsOf(single(values))).toContain('addresses');
  },
);

it('the sandbox adds the first node to a copied pg_hba that lists only the other nodes', () => {
  const { machines } = layoutOf(single({ 'postgresql.pg_hba': only(`${B}/32`) }), { nodes: 2 });
  expect(valueAt(machines[1]?.settings, 'postgresql.pg_hba')).toContain(only(`${A}/32`)[0]);
});

it('the sandbox reports a caveat for host names unless the user supplies their IP addresses', () => {
  const cluster = clusterOf(soundFile('a', 'a.example'), soundFile('b', 'B.example'));
  expect(idsOf(cluster)).toEqual(['addresses']);
  const hosts = new Map(Object.entries({ 'a.example': '10.9.0.1', 'b.example': '10.9.0.2' }));
  const resolved = new ClusterFiles(cluster.sources, { ...NO_SUPPLEMENTS, hosts });
  expect([addressesOf(resolved, 2), idsOf(resolved)]).toEqual([[...hosts.values()], []]);
});

it("the sandbox puts etcd members on the Patroni nodes' machines only if the files list all members", () => {
  const membersWith = (hosts: string, options = {}) =>
    layoutOf(clusterOf(...filesWith({ both: { 'etcd3.hosts': hosts } })), {
      nodes: 2,
      ...options,
    }).machines.map(({ members }) => members);
  expect(membersWith(`witness,db-b,${A}`)).toEqual([['etcd3'], ['etcd2']]);
  expect(membersWith(`witness,db-b,${A}`, { members: 3 })).toEqual([['etcd3'], ['etcd2']]);
  expect(membersWith(`witness,db-b,${A}`, { members: 5 })).toEqual([[], []]);
  expect(membersWith(`${A},${B}`)).toEqual([[], []]);
});

it.each<[Settings, string]>([
  [{ 'postgresql.connect_address': '[2001:db8::1]:5432' }, 'IPv6'],
  [{ [HBA]: only('db2.example') }, '--hosts'],
  [{ 'restapi.allowlist': ['db2.example'] }, '--hosts'],
  [{ [HBA]: ['host all,replication all all ldap', ...only('all')] }, 'ldap'],
  [{ [HBA]: ['hostssl all,replication all all md5'] }, 'ssl'],
  [
    { [HBA]: ['hostssl all,replication all all cert'], 'postgresql.parameters.ssl': true },
    'sslcert',
  ],
  [{ [HBA]: ['include_dir more'] }, '--pg-hba'],
  [{ [HBA]: only(`${A}/32`, `${B}/32`) }, '--nodes 2'],
])('the check refuses to build a sandbox for the settings %j, and says why', (values, reason) => {
  expect(() => addressesOf(single(values))).toThrow(NoSandbox);
  expect(() => addressesOf(single(values))).toThrow(reason);
});

it.each<[Settings, unknown]>([
  [{ config_dir: '/etc/postgresql' }, 'on'],
  [{ custom_conf: '/etc/base.conf' }, 'on'],
  [{ config_dir: '/etc/postgresql', parameters: { ssl: false } }, false],
  [{}, undefined],
])(
  'the sandbox turns ssl on for sslmode=require only if an unseen file may set it (settings: %j)',
  (postgresql, ssl) => {
    const b = { 'postgresql.authentication.replication.sslmode': 'require' };
    const cluster = clusterOf(...filesWith({ both: { postgresql }, b }));
    const [first] = layoutOf(cluster, { nodes: 2 }).machines;
    expect(valueAt(first?.settings, 'postgresql.parameters.ssl')).toBe(ssl);
    expect(idsOf(cluster).includes('ssl')).toBe(ssl === 'on');
  },
);

it('the sandbox accepts unsupported pg_hba rules if the nodes do not depend on them', () => {
  const rules = ['host app all all ldap', ...only('backup.example', '10.0.0.0/24')];
  expect(addressesOf(single({ [HBA]: rules }), 2)).toEqual([A, B]);
});

it('the sandbox adds a pg_hba rule for an extra node that the check recommends', () => {
  const { machines } = layoutOf(single({ [HBA]: only(`${A}/32`, `${B}/32`) }), { nodes: 3 }, true);
  expect(valueAt(machines[0]?.settings, 'postgresql.pg_hba')).toContain(only('10.0.0.3/32')[0]);
});

it.each<[Settings, string[]]>([
  [
    { 'postgresql.authentication.replication': { sslmode: 'verify-ca', sslrootcert: '/ca' } },
    ['login-tls'],
  ],
  [{ 'restapi.certfile': '/cert' }, ['restapi-tls']],
  [{ 'postgresql.authentication.replication.sslmode': 'verify-ca' }, ['login-tls']],
  [{ 'etcd3.hosts': 'x,y,z' }, ['one-etcd']],
  [{ 'etcd3.hosts': '10.0.1.1' }, ['etcd-hosts']],
  [{ etcd3: null }, ['etcd-hosts']],
  [{ etcd3: null, consul: {} }, ['other-dcs']],
  [{ 'etcd3.username': 'u' }, ['etcd-credentials']],
  [{ etcd: { hosts: '10.0.1.1,10.0.1.2,10.0.1.3' } }, ['etcd-v2']],
  [{ 'postgresql.config_dir': '/etc/postgresql' }, ['config_dir']],
  [{ 'postgresql.config_dir': '/pg', 'postgresql.data_dir': '/pg' }, []],
  [{ 'postgresql.authentication.superuser.password': null }, ['no-password']],
  [
    {
      'postgresql.authentication.superuser.password': null,
      postgresql: { use_unix_socket: true, use_pg_rewind: false },
    },
    [],
  ],
  [{ 'restapi.allowlist': [A] }, ['restapi-patronictl']],
  [{ 'restapi.allowlist': [A, B] }, []],
  [{ 'postgresql.database': 'shop' }, ['postgresql.database']],
  [{ 'postgresql.parameters.hba_file': '/hba' }, ['pg_hba-unknown']],
  [{ 'postgresql.parameters.ident_file': '/ident' }, ['postgresql.parameters.ident_file']],
  [{ 'postgresql.authentication.replication.sslcrl': '/crl' }, ['login-tls']],
  [{ 'postgresql.before_stop': '/stop' }, ['before_stop']],
  [{ 'log.dir': '/log', 'bootstrap.post_init': '/init' }, []],
])(
  'the sandbox reports caveats only for settings that it cannot reproduce (settings: %j)',
  (b, ids) => {
    expect(idsOf(clusterOf(...filesWith({ b })))).toEqual(ids);
  },
);

it.each<[string, object, string[]]>([
  [`${A},${B},witness`, {}, []],
  [`${A},${B},witness`, { members: 1 }, ['etcd-hosts']],
  [`${A},${B},${B}:2479`, {}, ['etcd-on-nodes']],
])(
  'the sandbox reports a caveat only if it cannot reproduce the etcd hosts (hosts: %s, options: %j)',
  (hosts, options, ids) => {
    const cluster = clusterOf(...filesWith({ both: { 'etcd3.hosts': hosts } }));
    expect(layoutOf(cluster, { nodes: 2, ...options }).readings.map(({ id }) => id)).toEqual(ids);
  },
);

it.each<[Settings, string[]]>([
  [{ bin_dir: '/usr/pgsql-17/bin' }, ['postgres-version']],
  [{ bin_dir: '/usr/pgsql-15/bin', parameters: { shared_buffers: '64GB' } }, []],
  [{ parameters: { shared_preload_libraries: 'absent' } }, ['machine']],
])(
  'the sandbox reports a caveat only if the PostgreSQL version or a library is missing (settings: %j)',
  (postgresql, ids) => {
    const machine = { libraries: [], locales: [], postgresMajor: 15, buffersBytesMax: 2 ** 27 };
    const host = Object({ machine, programs: { binDir: '/bin' }, versions: { patroni: '4.1.5' } });
    const cluster = clusterOf(...filesWith({ both: { postgresql } }));
    expect(layoutOf(cluster, { nodes: 2 }, false, host).readings.map(({ id }) => id)).toEqual(ids);
  },
);

it.each(['restapi', 'postgresql'])(
  'the sandbox supplies a missing %s.connect_address only if the variables are unknown',
  (section) => {
    const path = `${section}.connect_address`;
    const { sources } = clusterOf(...filesWith({ b: { [path]: null } }));
    const outcomeWith = (...variables: Record<string, string>[]) => {
      const cluster = new ClusterFiles(sources, { ...NO_SUPPLEMENTS, variables });
      const { machines, readings } = layoutOf(cluster, { nodes: 2 });
      return [
        valueAt(machines[1]?.settings, path),
        ...readings.map((one) => `${one.status} ${one.id}`),
      ];
    };
    const address = valueAt(soundFile('db-b', B), path);
    const variable = `PATRONI_${section.toUpperCase()}_CONNECT_ADDRESS`;
    expect(outcomeWith()).toEqual([address, 'unknown no-address']);
    expect(outcomeWith({})).toEqual([undefined, `failed ${section}-address`]);
    expect(outcomeWith({}, { [variable]: String(address) })).toEqual([address]);
  },
);

it('a listen address that is in neither the files nor the variables is a condition', () => {
  const { sources } = clusterOf(...filesWith({ b: { restapi: null } }));
  expect(idsOf(new ClusterFiles(sources, { ...NO_SUPPLEMENTS, variables: [{}] }))).toEqual([
    'no-address',
  ]);
});

it.each<[Settings[], boolean]>([
  [[{ scope: 'a', postgresql: { data_dir: '/pg' } }], true],
  [[{ name: 'a' }, { name: 'b', bootstrap: {}, tags: { nofailover: true } }], true],
  [[{ name: 'a' }, { name: 'b', bootstrap: {} }], false],
  [[{ scope: 'a' }, { ttl: 30 }], false],
])('a result is conditional if no node could create the cluster (files: %j)', (files, isOpen) => {
  const cluster = clusterOf(...files);
  expect(idsOf(cluster).includes('no-bootstrap')).toBe(isOpen);
  expect(readingsOf(cluster).some(({ id }) => id === 'no-bootstrap')).toBe(isOpen);
});
