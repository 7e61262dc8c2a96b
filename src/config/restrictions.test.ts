// A setting that restricts access is in effect, or the member does not start.
import { describe, expect, it } from 'vitest';
import { parseCommandLine } from './command-line.ts';
import { flagNames } from './flags.ts';
import { configFromOptions } from './options.ts';

interface Given {
  readonly flags?: string;
  readonly env?: Readonly<Record<string, string>>;
  readonly file?: string;
  readonly isEmpty?: boolean;
}

function parse({ flags, env = {}, file, isEmpty }: Given) {
  const args = [...(flags?.split(' ') ?? []), ...(file ? ['--config-file=f.yml'] : [])];
  return parseCommandLine(args, env, (path) => (path === 'f.yml' ? (file ?? '') : ''), {
    hasData: () => !isEmpty,
  });
}

/** Returns the error that stops the start, or null. */
function errorOf(given: Given): unknown {
  const parsed = parse(given);
  if (parsed.kind === 'run') return null;
  expect(parsed).toMatchObject({ kind: 'fail', exitCode: 1 });
  return parsed.kind === 'fail' && parsed.notes.at(-1)?.fields['error'];
}

const CLIENT = 'client-transport-security';
const PEER = 'peer-transport-security';
const PAIR = 'cert-file: c, key-file: k';
const OPEN = `${CLIENT}: {${PAIR}}\n${PEER}: {${PAIR}}\n`;
const CLOSED = OPEN.replaceAll('}', ', trusted-ca-file: ca}');

describe('in a configuration file', () => {
  it.each([
    ['client-cert-auth: true', `${CLIENT}.client-cert-auth`],
    ['trusted-ca-file: ca', `${CLIENT}.trusted-ca-file`],
    ['peer-client-cert-auth: true', `${PEER}.client-cert-auth`],
    ['peer-trusted-ca-file: ca', `${PEER}.trusted-ca-file`],
    ['peer-cert-allowed-cn: [a]', `${PEER}.allowed-cn`],
    ['allowed-hostname: a', `${CLIENT}.allowed-hostname`],
    ['client_cert_auth: "true"', `${CLIENT}.client-cert-auth`],
    ['ETCD_PEER_TRUSTED_CA_FILE: ca', `${PEER}.trusted-ca-file`],
    ['client-transport-securty: {trusted-ca-file: ca}', `${CLIENT}.trusted-ca-file`],
    ['peer-security: {clientCertAuth: true}', `${PEER}.client-cert-auth`],
    ['crl-file: crl', 'client-crl-file'],
    ['cipher-suite: [a]', 'cipher-suites'],
    ['tls-min-verison: TLS1.3', 'tls-min-version'],
    ['hosts-whitelist: [a]', 'host-whitelist'],
    ['http: {cors: "http://a:1"}', 'cors'],
  ])('%j is refused, and the error names its line and %s', (line, place) => {
    expect(errorOf({ file: `${OPEN}${line}\n` })).toMatch(
      new RegExp(`^f.yml: line 3: \\S+ is misspelled or misplaced, .* as ${place} in f.yml`),
    );
  });

  it.each([
    [CLIENT, 'client-cert-auht: true', `${CLIENT}.client-cert-auth`],
    [CLIENT, 'ca-file: ca', `${CLIENT}.trusted-ca-file`],
    [CLIENT, 'client-crl-file: crl', 'client-crl-file'],
    [CLIENT, 'tls-min-version: TLS1.3', 'tls-min-version'],
    [CLIENT, `${PEER}: {trusted-ca-file: ca}`, `${PEER}.trusted-ca-file`],
    [PEER, 'peer-client-cert-auth: true', `${PEER}.client-cert-auth`],
    [PEER, 'crl-file: crl', 'peer-crl-file'],
    [PEER, 'allowed-cns: [a]', `${PEER}.allowed-cn`],
  ])('%s: {%s} is refused, and the error names %s', (block, line, place) => {
    expect(errorOf({ file: `${block}: {${PAIR}, ${line}}` })).toContain(` as ${place} in f.yml`);
  });

  it('a block that a later one replaces is refused', () => {
    expect(errorOf({ file: `${CLOSED}${PEER}: {${PAIR}}` })).toContain(
      `line 2: ${PEER}.trusted-ca-file is replaced by a later key`,
    );
  });

  it('a duplicate with another value is refused', () => {
    expect(errorOf({ file: `${CLOSED}trusted-ca-file: other` })).toContain('line 3');
  });

  it.each([
    `${CLOSED}client-cert-auth: true\ntrusted-ca-file: ca\npeer-client-cert-auth: true`,
    `${CLOSED}${CLOSED}`,
    `${OPEN}client-cert-auth: false\ntrusted-ca-file: ""\npeer-trusted-ca-file:\nallowed-cn: []`,
    `${OPEN}tls: {tls-min-version: TLS1.2, cors: "*", host-whitelist: "*"}`,
    `${OPEN}cert-file: c\nclient-cer-file: c\ncpus: 4\nkey-fil: k`,
    `shared: &tls {${PAIR}, trusted-ca-file: ca}\n${PEER}: *tls`,
    `shared: &tls {${PAIR}, trusted-ca-file: ca}\n${PEER}: {<<: *tls, trusted-ca-file: own}`,
  ])('harmless keys stay: %j', (file) => {
    expect(errorOf({ file })).toBeNull();
  });

  it('the revocation lists are read', () => {
    expect(parse({ file: `${CLOSED}client-crl-file: a\npeer-crl-file: b` })).toMatchObject({
      config: { clientCrlFile: 'a', peerCrlFile: 'b' },
    });
  });
});

describe.each([
  ['ext-backup-dir', 'ext-backups-dir', 'extBackupDir'],
  ['ext-audit-log-path', 'ext_audit_logpath', 'ext-audit-log'],
])('%s', (name, ...mistakes) => {
  const variable = `ETCD_${name.toUpperCase().replaceAll('-', '_')}`;

  it.each<Given>([
    ...mistakes.map((key) => ({ file: `${key}: /a` })),
    { file: 'name: default', flags: `--${name}=/a` },
    { file: 'name: default', env: { [variable]: '/a' } },
    { env: { [`${variable}S`]: '/a' } },
  ])('is refused where it would be ignored: %j', (given) => {
    expect(errorOf(given)).toMatch(new RegExp(`set it only as (--)?${name} `));
  });

  it.each<Given>([
    { file: `${name}: /a`, env: { [variable]: '/a' } },
    { env: { [variable]: '/a' } },
    { env: { ETCD_BACKUP_DIR: '/a', ETCD_AUDIT_LOG_PATH: '/a', ETCD_EXT_SERVICE_HOST: 'a' } },
  ])('stays if it is in effect, as do the variables of other programs: %j', (given) => {
    expect(errorOf(given)).toBeNull();
  });
});

describe('beside a configuration file', () => {
  it.each([
    ['client-cert-auth', 'true'],
    ['trusted-ca-file', 'ca'],
    ['client-crl-file', 'crl'],
    ['client-cert-allowed-hostname', 'a'],
    ['peer-client-cert-auth', 'true'],
    ['peer-trusted-ca-file', 'ca'],
    ['peer-crl-file', 'crl'],
    ['peer-cert-allowed-cn', 'a,b'],
    ['peer-cert-allowed-hostname', 'a'],
    ['cipher-suites', 'a'],
    ['tls-min-version', 'TLS1.3'],
    ['host-whitelist', 'a'],
    ['cors', 'http://a:1'],
  ])('--%s and its variable are refused', (name, value) => {
    const variable = `ETCD_${name.toUpperCase().replaceAll('-', '_')}`;
    const why = 'is ignored with a configuration file';
    expect(errorOf({ file: OPEN, flags: `--${name}=${value}` })).toContain(`--${name} ${why}`);
    expect(errorOf({ file: OPEN, env: { [variable]: value } })).toContain(`${variable} ${why}`);
  });

  it('flags and variables stay if they repeat the file or restrict nothing', () => {
    const file = `${CLOSED}cipher-suites: [b, a]`;
    const flags = '--trusted-ca-file=ca --client-cert-auth --cipher-suites=a,b --name=x --cors=*';
    const env = { ETCD_PEER_TRUSTED_CA_FILE: 'ca', ETCD_PEER_CRL_FILE: '', ETCD_CACERT: 'x' };
    expect(errorOf({ file, flags, env })).toBeNull();
  });
});

it.each([
  ['/etc/etcd/etcd.conf.yml', OPEN, 'fail'],
  ['/etc/etcd/etcd.conf.yml', CLOSED, 'run'],
  ['another-member.yml', OPEN, 'run'],
])(
  'a restriction in /etc/default/etcd stops only a packaged member that lacks it (%#)',
  (path, text, kind) => {
    const variables = '#ETCD_CLIENT_CRL_FILE=crl\nETCD_TRUSTED_CA_FILE="ca"\n';
    const files: Record<string, string> = { [path]: text, '/etc/default/etcd': variables };
    const parsed = parseCommandLine([`--config-file=${path}`], {}, (name) => files[name] ?? '');
    expect(parsed.kind).toBe(kind);
    const error = 'ETCD_TRUSTED_CA_FILE in /etc/default/etcd is not read';
    expect(JSON.stringify(parsed).includes(error)).toBe(kind === 'fail');
  },
);

describe('an unrecognized variable', () => {
  it.each([
    ['ETCD_CLIENT_CERT_AUHT', '--client-cert-auth'],
    ['ETCD_PEER_CA_FILE', '--peer-trusted-ca-file'],
    ['ETCD_CLIENT_CERT_ALLOWED_CN', `${CLIENT}.allowed-cn in a configuration file`],
  ])('such as %s is refused, and the error names %s', (name, place) => {
    expect(errorOf({ env: { [name]: 'true' } })).toMatch(new RegExp(`^${name} .* as ${place}`));
  });

  it("stays if it repeats a setting, or is a client's", () => {
    const env = { ETCD_CA_FILE: 'ca', ETCD_TRUSTED_CA_FILE: 'ca', ETCD_CA_CERT_FILE: 'other' };
    expect(errorOf({ env })).toBeNull();
  });
});

describe.each([
  { side: 'client', prefix: '', crl: 'client-crl-file' },
  { side: 'peer', prefix: 'peer-', crl: 'peer-crl-file' },
])('on the $side port', ({ side, prefix, crl }) => {
  const listen = (urls: string): string =>
    `--listen-${side}-urls=${urls} --advertise-client-urls=http://a:1`;
  const https = listen('https://0.0.0.0:1');
  const pair = `--${prefix}cert-file=c --${prefix}key-file=k`;
  const ca = `--${prefix}trusted-ca-file=ca`;
  const auth = `--${prefix}client-cert-auth`;

  it.each([auth, `--${crl}=crl`, `--${side}-cert-allowed-hostname=a`])(
    '%s needs a CA file',
    (flag) => {
      const flags = `${https} ${pair} ${flag}`;
      expect(errorOf({ flags })).toContain(`needs --${prefix}trusted-ca-file`);
      expect(errorOf({ flags: `${flags} ${ca}` })).toBeNull();
    },
  );

  it.each([ca, `${ca} ${auth}`])('auto TLS is refused with %s, unless it is unused', (demand) => {
    const flags = `${https} --${prefix}auto-tls`;
    expect(errorOf({ flags })).toBeNull();
    expect(errorOf({ flags: `${flags} ${demand}` })).toContain('auto-tls checks no certificates');
    expect(errorOf({ flags: `${flags} ${demand} ${pair}` })).toBeNull();
  });

  it.each([
    ['http://0.0.0.0:1', ca],
    ['http://[::]:1', `${ca} ${auth}`],
    ['http://10.0.0.1:1,https://10.0.0.1:2', `${ca} ${auth}`],
  ])('%s is refused with %s', (urls, demand) => {
    expect(errorOf({ flags: `${listen(urls)} ${pair}` })).toBeNull();
    expect(errorOf({ flags: `${listen(urls)} ${pair} ${demand}` })).toContain(
      `cannot protect ${urls.split(',')[0]} in --listen-${side}-urls`,
    );
  });

  it.each(['http://127.0.0.2:2', 'http://localhost:2', 'http://[::1]:2', 'unix://socket:2'])(
    'the local URL %s stays',
    (url) => {
      for (const urls of [url, `https://0.0.0.0:1,${url}`]) {
        expect(errorOf({ flags: `${listen(urls)} ${pair} ${ca} ${auth}` })).toBeNull();
      }
    },
  );
});

it('a plain URL for HTTP clients is refused with a CA file, but not one for metrics', () => {
  const flags = (name: string): string => `--trusted-ca-file=ca --${name}=http://0.0.0.0:1`;
  expect(errorOf({ flags: flags('listen-client-http-urls') })).toContain('cannot protect');
  expect(errorOf({ flags: flags('listen-metrics-urls') })).toBeNull();
});

it('a member that moves its peer traffic to TLS may listen on both schemes with a CA file', () => {
  const flags = '--peer-trusted-ca-file=ca --listen-peer-urls=http://0.0.0.0:1,https://0.0.0.0:2';
  expect(errorOf({ flags })).toBeNull();
});

it('the options of an embedded member are checked too', () => {
  expect(() => configFromOptions({ clientCertAllowedCn: ['a'] })).toThrow(
    'needs --trusted-ca-file',
  );
  expect(() => configFromOptions({ autoTls: true, trustedCaFile: 'ca' })).toThrow('--auto-tls');
});

describe('a setting that finds the data or the cluster', () => {
  const LIST = 'a=http://a:1,b=http://b:1';
  const JOIN = 'http://b:2';

  it.each<[Given, string]>([
    [{ file: 'data_dir: d' }, 'data-dir'],
    [{ file: 'data-dir:\ndatadir: d' }, 'data-dir'],
    [{ file: 'data-dir: d\ndata-dir: ""' }, 'data-dir'],
    [{ file: 'etcd: {data-dir: d}' }, 'data-dir'],
    [{ file: 'name: a', flags: '--data-dir=d' }, 'data-dir'],
    [{ file: 'name: a', env: { ETCD_DATA_DIR: 'd' } }, 'data-dir'],
    [{ env: { ETCD_DATADIR: 'd' } }, '--data-dir'],
    [{ file: `initial_cluster: ${LIST}` }, 'initial-cluster'],
    [{ file: 'name: a', flags: `--initial-cluster=${LIST}` }, 'initial-cluster'],
    [{ env: { ETCD_INITAL_CLUSTER: LIST } }, '--initial-cluster'],
    [
      { file: `initialCluster: ${LIST}\next-join: [${JOIN}]\next-join-may-found: true` },
      'initial-cluster',
    ],
    [{ file: 'discovery_srv: example.com' }, 'discovery-srv'],
    [{ file: `discovery-endpoints: [${JOIN}]` }, 'discovery-config.client.endpoints'],
    [{ file: `ext_join: [${JOIN}]` }, 'ext-join'],
    [{ env: { ETCD_EXTJOIN: JOIN } }, '--ext-join'],
  ])('stops only an empty member if it is ignored as in %j', (given, place) => {
    expect(errorOf({ ...given, isEmpty: true })).toContain(`set it only as ${place} `);
    expect(errorOf(given)).toBeNull();
  });

  it.each<Given>([
    { file: 'data-dir: d', env: { ETCD_DATA_DIR: 'of-the-image' } },
    { flags: '--data-dir=d', env: { ETCD_DATADIR: 'of-a-script' } },
    { file: 'name: a\ndata_dir: a.etcd' },
    { file: 'name: a', env: { ETCD_DATA_DIR: '' } },
    { file: `initial-cluster: ${LIST}`, env: { ETCD_INITIAL_CLUSTER: `${LIST},c=http://c:1` } },
    { file: 'name: a', env: { ETCD_INITIAL_CLUSTER: 'a=http://a:1' } },
    { file: `initial_cluster: ${LIST}\ndiscovery-srv: example.com` },
    { file: `initial_cluster: ${LIST}\next-join: [${JOIN}]` },
    { file: `discovery_srv: example.com\ninitial-cluster: ${LIST}` },
    { file: `ext-join: [${JOIN}]`, env: { ETCD_EXT_JOIN: 'http://c:2' } },
    { file: 'initial_cluster_token: t\ninitial_cluster_state: new' },
    { env: { ETCD_INITIAL_CLUSTER_SIZE: '3', ETCD_DATA: 'd', ETCD_SERVICE_HOST: 'a' } },
  ])('does not stop an empty member with %j', (given) => {
    expect(errorOf({ ...given, isEmpty: true })).toBeNull();
  });
});

it.each(['ext-backup-retension: 0', 'ext_backup_interval: 1m'])(
  '%j stops the start if backups are on',
  (line) => {
    expect(errorOf({ file: `ext-backup-dir: b\n${line}` })).toMatch(/line 2: .* is misspelled/);
    expect(errorOf({ file: line })).toBeNull();
  },
);

it('every misspelled setting of backups and the audit log stops the start', () => {
  const names = flagNames.filter((name) => /^ext-(backup|audit)/.test(name));
  expect(names.length).toBeGreaterThan(3);
  for (const name of names) {
    const file = `ext-backup-dir: b\n${name.replaceAll('-', '_')}: 7s`;
    expect(errorOf({ file })).toContain(`set it only as ${name} `);
  }
});
