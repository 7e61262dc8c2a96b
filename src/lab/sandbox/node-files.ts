/** Writes what a node's machine provides: its patroni.yml, directories, certificates and accounts. */

import { symlinkSync } from 'node:fs';
import { isAbsolute, join, resolve } from 'node:path';
import { yaml } from '../../config/yaml.ts';
import type { Authority } from '../../tls/issue.ts';
import { commandsIn } from '../config/commands.ts';
import { mappingAt, valueAt } from '../config/directory.ts';
import { isOn } from '../config/features.ts';
import type { Settings } from '../config/options.ts';
import { YAML } from '../config/patroni-yaml.ts';
import { PARAMETER_SECTIONS, ROLES, roleSectionOf } from '../config/roles.ts';
import { isMapping } from '../config/user-config.ts';
import { type Disk, HOME, LAB_DIR } from './disk.ts';
import { type Host, isWithin } from './host.ts';
import type { Layout, NodeMachine } from './layout.ts';

/** The user and group `postgres` inside a machine. */
export const UID = '5432';
export const CONFIG_FILE = `${LAB_DIR}/patroni.yml`;
export const ENV_FILE = `${LAB_DIR}/env`;
/** A service file of libpq, with a section for each of Patroni's roles. */
export const LOGINS_FILE = `${LAB_DIR}/logins`;
const CA_FILE = `${LAB_DIR}/ca.crt`;

interface Sources {
  readonly host: Host;
  readonly layout: Layout;
  readonly ca: Authority;
}

/** Returns the section at `path`, with the node's own values overriding the dynamic ones. */
const effective = (settings: Settings, path: string): Settings => ({
  ...mappingAt(settings, `bootstrap.dcs.${path}`),
  ...mappingAt(settings, path),
});

export const dataDirIn = (settings: Settings): string =>
  resolve(HOME, String(effective(settings, 'postgresql')['data_dir']));

/** Returns the WAL archive directories that the user's commands name, as in `cp %p /archive/%f`. */
export const archivesOf = (settings: Settings): string[] =>
  [...commandsIn(settings)]
    .flatMap(([, text]) => text.match(/(?<=^|[\s"'>=])\/[\w./+@-]+(?=\/%f)/g) ?? [])
    .map((path) => resolve(path))
    .filter((path) => !isWithin(path, dataDirIn(settings)) && !isWithin(dataDirIn(settings), path));

/** Returns PostgreSQL's configuration directory, or undefined if it is in the data directory. */
export function configDirIn(settings: Settings): string | undefined {
  const dataDir = dataDirIn(settings);
  const path = resolve(HOME, String(effective(settings, 'postgresql')['config_dir'] || dataDir));
  return isWithin(path, dataDir) ? undefined : path;
}

export function writeNodeFiles(machine: NodeMachine, disk: Disk, sources: Sources): void {
  const { settings } = machine;
  writeSystem(machine, disk, sources);
  writeDirectories(machine, disk);
  writeCertificates(machine, disk, sources);
  for (const [role, login] of Object.entries(effective(settings, 'postgresql.authentication'))) {
    const lines = Object.entries(Object(login))
      .filter(([key, value]) => value && /^(username$|password$|ssl|gss|channel_)/.test(key))
      .map(([key, value]) => `${key.replace('username', 'user')}=${value}\n`);
    disk.append(LOGINS_FILE, `[${role}]\n${lines.join('')}`);
  }
  disk.append(CONFIG_FILE, yaml().stringify(settings, { ...YAML, lineWidth: 0 }));
}

/** Returns Patroni's environment, with the lab's programs and a locale for English logs. */
export function environmentOf(given: NodeMachine['env'], host?: Host): NodeMachine['env'] {
  const own = { HOME, USER: 'postgres', LANG: 'C.UTF-8', SSL_CERT_FILE: CA_FILE };
  const all = Object.entries({ ...given, ...host?.env, ...own });
  return Object.fromEntries(all.filter(([name, value]) => value && !/^(LC_|LANGUAGE$)/.test(name)));
}

function writeSystem({ env }: NodeMachine, disk: Disk, { host, layout, ca }: Sources): void {
  for (const path of [HOME, '/tmp', '/var/tmp', '/var/log', '/run/postgresql'])
    disk.directory(path);
  symlinkSync('../run', disk.outside('/var/run'));
  const hosts = [...layout.hosts].map(([name, address]) => `${address} ${name}\n`);
  disk.append('/etc/hosts', `127.0.0.1 localhost\n${hosts.join('')}`);
  disk.append('/etc/nsswitch.conf', 'passwd: files\ngroup: files\nhosts: files\n');
  disk.append('/etc/passwd', `postgres:x:${UID}:${UID}::${HOME}:/bin/sh\n`);
  disk.append('/etc/group', `postgres:x:${UID}:\n`);
  disk.append(CA_FILE, ca.cert);
  const lines = Object.entries(environmentOf(env, host)).map(
    ([name, value]) => `export ${name}='${value.replaceAll("'", "'\\''")}'\n`,
  );
  disk.append(ENV_FILE, lines.join(''));
}

function writeDirectories({ node, settings }: NodeMachine, disk: Disk): void {
  const dataDir = dataDirIn(settings);
  // Create nothing inside the data directory, which must be empty for initdb and pg_basebackup.
  const isElsewhere = (path: unknown): path is string =>
    typeof path === 'string' && path !== '' && !isWithin(resolve(HOME, path), dataDir);
  const { pgpass, basebackup } = effective(settings, 'postgresql');
  const options = [basebackup, valueAt(settings, 'bootstrap.initdb')].flat().filter(isMapping);
  const parameters = PARAMETER_SECTIONS.flatMap((one) => Object.entries(mappingAt(settings, one)));
  const pidFiles = parameters.flatMap(([name, value]) =>
    name === 'external_pid_file' ? value : [],
  );
  const created = [pgpass, ...pidFiles, ...options.map((one) => one['waldir'])];
  for (const path of [dataDir, ...created.filter(isElsewhere), ...archivesOf(settings)]) {
    disk.reserve(path);
  }
  const directories = parameters
    .filter(([name]) => /[_.]director(y|ies)$/i.test(name))
    .flatMap(([, value]) => String(value).split(/\s*,\s*/));
  for (const path of directories.filter(isAbsolute).filter(isElsewhere)) disk.directory(path);
  const configDir = configDirIn(settings);
  if (configDir === undefined) return;
  if (!isWithin(HOME, configDir)) disk.reserve(configDir);
  disk.directory(configDir);
  // A command that creates the cluster, such as Debian's pg_createcluster, writes these files itself.
  if (node === 'pg1' && (valueAt(settings, 'bootstrap.method') ?? 'initdb') !== 'initdb') return;
  for (const name of ['postgresql.conf', 'pg_hba.conf', 'pg_ident.conf']) {
    disk.append(join(configDir, name), '');
  }
}

const OF_SERVER = ['login-tls', 'ssl_cert_file', 'ssl_key_file', 'ssl_ca_file'] as const;

/**
 * The sections that can name TLS files. Each row has the section, the ID of the condition to
 * report, and the settings for the certificate, private key and CA.
 */
const CERTIFICATES = [
  ['postgresql.authentication.replication', 'login-tls', 'sslcert', 'sslkey', 'sslrootcert'],
  ['postgresql.authentication.superuser', 'login-tls', 'sslcert', 'sslkey', 'sslrootcert'],
  ['postgresql.authentication.rewind', 'login-tls', 'sslcert', 'sslkey', 'sslrootcert'],
  ['postgresql.parameters', ...OF_SERVER],
  ['restapi', 'restapi-tls', 'certfile', 'keyfile', 'cafile'],
  ['ctl', 'restapi-tls', 'certfile', 'keyfile', 'cacert'],
  ['etcd', 'etcd-credentials', 'cert', 'key', 'cacert'],
  ['etcd3', 'etcd-credentials', 'cert', 'key', 'cacert'],
] as const;

/** Yields each section that uses TLS files, with absolute paths for certificate, key and CA. */
export function* certificatesIn(settings: Settings) {
  const ofRoles = ROLES.map((role) => roleSectionOf(settings, role))
    .filter((path) => Object.keys(mappingAt(settings, path)).some((key) => key.startsWith('ssl')))
    .map((path) => [path, ...OF_SERVER] as const);
  for (const [section, condition, ...keys] of [...CERTIFICATES, ...ofRoles]) {
    const isOfServer = section.includes('.parameters');
    const values = isOfServer
      ? { ...effective(settings, 'postgresql.parameters'), ...mappingAt(settings, section) }
      : effective(settings, section);
    const defaults = isOn(values['ssl']) ? ['server.crt', 'server.key'] : [];
    if (/^verify/.test(String(values['sslmode']))) defaults[2] = '.postgresql/root.crt';
    const base = isOfServer ? dataDirIn(settings) : HOME;
    const paths = keys
      .map((name, i) => values[name] ?? defaults[i])
      .map((given) => (typeof given === 'string' && given ? resolve(base, given) : undefined));
    const user = section.startsWith('postgresql') && values['username'];
    if (paths.some(Boolean)) yield { section, condition, keys, paths, user };
  }
}

/** Puts a certificate of the lab's CA at each path that the settings name. */
function writeCertificates(machine: NodeMachine, disk: Disk, { ca, layout }: Sources): void {
  const names = [...layout.hosts].flatMap(([name, one]) =>
    machine.addresses.includes(one) ? name : [],
  );
  const hosts = [...new Set([...names, ...machine.addresses, 'localhost', '127.0.0.1'])];
  const issued = new Set<string>();
  const authorities = new Set<string>();
  for (const { paths, user } of certificatesIn(machine.settings)) {
    const [cert, key = cert, authority] = paths;
    if (authority !== undefined) authorities.add(authority);
    if (cert === undefined || key === undefined || issued.has(cert)) continue;
    const pair = ca.issue(String(user || machine.hostname), hosts);
    issued.add(cert);
    disk.append(cert, pair.cert);
    disk.append(key, pair.key);
  }
  for (const path of authorities) disk.append(path, ca.cert);
}
