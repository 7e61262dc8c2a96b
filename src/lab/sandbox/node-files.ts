/** Writes what a node's machine provides: its patroni.yml, directories, certificates and accounts. */

import { symlinkSync } from 'node:fs';
import { isAbsolute, join, resolve } from 'node:path';
import { yaml } from '../../config/yaml.ts';
import type { Authority } from '../../tls/x509.ts';
import { commandsIn } from '../config/commands.ts';
import { mappingAt, valueAt } from '../config/directory.ts';
import { isOn, watchdogModeOf } from '../config/features.ts';
import type { Settings } from '../config/options.ts';
import { type Filter, isMapping, withValue, YAML } from '../config/user-config.ts';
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
  readonly filter: Filter;
  readonly ca: Authority;
}

/** A node's own `postgresql` section overrides the dynamic one. */
const effective = (settings: Settings, path: string): Settings => ({
  ...mappingAt(settings, `bootstrap.dcs.${path}`),
  ...mappingAt(settings, path),
});

export const dataDirIn = (settings: Settings): string =>
  resolve(HOME, String(effective(settings, 'postgresql')['data_dir']));

/** The directories in which commands keep WAL files. */
export const archivesOf = (settings: Settings): string[] =>
  [...commandsIn(settings)]
    .flatMap(([, text]) => text.match(/(?<=^|[\s"'>=])\/[\w./+@-]+(?=\/%f)/g) ?? [])
    .map((path) => resolve(path))
    .filter((path) => !isWithin(path, dataDirIn(settings)) && !isWithin(dataDirIn(settings), path));

/** Returns the settings that Patroni gets. */
export function writeNodeFiles(machine: NodeMachine, disk: Disk, sources: Sources): Settings {
  const { filter, host } = sources;
  let settings = filter.apply(machine.settings);
  const { binDir } = host.programs;
  const own = effective(settings, 'postgresql')['bin_dir'];
  if (own && resolve(String(own)) !== binDir) {
    filter.note(['postgresql.bin_dir'], 'replaced', `the lab runs ${binDir}`);
    settings = withValue(settings, 'postgresql.bin_dir', binDir);
  }
  if (isMapping(settings['watchdog']) && watchdogModeOf(settings['watchdog']['mode']) !== 'off') {
    filter.note(['watchdog'], 'added', 'an emulated device, which always works');
    settings = withValue(settings, 'watchdog', {
      driver: 'testing',
      device: `${LAB_DIR}/watchdog`,
    });
  }
  settings = withOwnSockets(settings, filter);
  writeSystem(machine, disk, sources);
  writeDirectories(settings, disk, filter);
  settings = withCertificates({ ...machine, settings }, disk, sources);
  for (const [role, login] of Object.entries(effective(settings, 'postgresql.authentication'))) {
    const lines = Object.entries(Object(login))
      .filter(([key, value]) => value && /^(username$|password$|ssl|gss|channel_)/.test(key))
      .map(([key, value]) => `${key.replace('username', 'user')}=${value}\n`);
    disk.append(LOGINS_FILE, `[${role}]\n${lines.join('')}`);
  }
  disk.append(CONFIG_FILE, yaml().stringify(settings, { ...YAML, lineWidth: 0 }));
  return settings;
}

/** A clone would copy the lock file of a socket, and the nodes see each other's PIDs. */
function withOwnSockets(settings: Settings, filter: Filter): Settings {
  const [section, name] = ['postgresql.parameters', 'unix_socket_directories'];
  const dataDir = dataDirIn(settings);
  const given = String(effective(settings, section)[name] ?? '').match(/[^\s,"]+/g) ?? [];
  const moved = given.flatMap((path) => {
    if (resolve(dataDir, path) !== dataDir) return path;
    // Patroni connects only to a socket with an absolute path.
    return isAbsolute(path) ? join(path, '..') : [];
  });
  if (moved.join() === given.join()) return settings;
  filter.note([section, name], 'replaced', 'no socket is in the data directory');
  return withValue(settings, `${section}.${name}`, moved.join());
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
  const all = {
    ...env,
    ...host.env,
    HOME,
    USER: 'postgres',
    LANG: 'C.UTF-8',
    SSL_CERT_FILE: CA_FILE,
  };
  const lines = Object.entries(all)
    .filter(([name, value]) => value !== '' && !/^(LC_|LANGUAGE$)/.test(name))
    .map(([name, value]) => `export ${name}='${value.replaceAll("'", "'\\''")}'\n`);
  disk.append(ENV_FILE, lines.join(''));
}

function writeDirectories(settings: Settings, disk: Disk, filter: Filter): void {
  const dataDir = dataDirIn(settings);
  // initdb and pg_basebackup need an empty data directory.
  const isElsewhere = (path: unknown): path is string =>
    typeof path === 'string' && path !== '' && !isWithin(resolve(HOME, path), dataDir);
  const { pgpass, config_dir: configDir, basebackup } = effective(settings, 'postgresql');
  const options = [basebackup, valueAt(settings, 'bootstrap.initdb')].flat().filter(isMapping);
  const parameters = effective(settings, 'postgresql.parameters');
  const created = [pgpass, parameters['external_pid_file'], ...options.map((one) => one['waldir'])];
  for (const path of [dataDir, ...created.filter(isElsewhere), ...archivesOf(settings)]) {
    disk.reserve(path);
  }
  const directories = Object.entries(parameters)
    .filter(([name]) => /[_.]director(y|ies)$/i.test(name))
    .flatMap(([, value]) => String(value).split(/\s*,\s*/));
  for (const path of directories.filter(isAbsolute).filter(isElsewhere)) disk.directory(path);
  if (!isElsewhere(configDir)) return;
  if (!isWithin(HOME, resolve(HOME, configDir))) disk.reserve(configDir);
  for (const name of ['postgresql.conf', 'pg_hba.conf', 'pg_ident.conf']) {
    disk.append(join(configDir, name), '');
  }
  filter.note(['postgresql.config_dir'], 'added', 'an empty postgresql.conf');
}

/** A section, and its keys for a certificate, a private key and a CA. */
const CERTIFICATES = [
  ['postgresql.authentication.replication', 'sslcert', 'sslkey', 'sslrootcert'],
  ['postgresql.authentication.superuser', 'sslcert', 'sslkey', 'sslrootcert'],
  ['postgresql.authentication.rewind', 'sslcert', 'sslkey', 'sslrootcert'],
  ['postgresql.parameters', 'ssl_cert_file', 'ssl_key_file', 'ssl_ca_file'],
  ['restapi', 'certfile', 'keyfile', 'cafile'],
  ['ctl', 'certfile', 'keyfile', 'cacert'],
  ['etcd', 'cert', 'key', 'cacert'],
  ['etcd3', 'cert', 'key', 'cacert'],
] as const;

/** Puts a certificate of the lab's CA at each path that the settings name. */
function withCertificates(machine: NodeMachine, disk: Disk, { ca, layout, filter }: Sources) {
  let { settings } = machine;
  const dataDir = dataDirIn(settings);
  const names = [...layout.hosts].flatMap(([name, one]) =>
    machine.addresses.includes(one) ? name : [],
  );
  const hosts = [...new Set([...names, ...machine.addresses, 'localhost', '127.0.0.1'])];
  const [issued, authorities] = [new Set<string>(), new Set<string>()];
  for (const [section, ...keys] of CERTIFICATES) {
    const values = effective(settings, section);
    const defaults = isOn(values['ssl']) ? ['server.crt', 'server.key'] : [];
    if (/^verify/.test(String(values['sslmode']))) defaults[2] = '.postgresql/root.crt';
    const [cert, key = cert, authority] = keys.map((name, i) => {
      const given = values[name] ?? defaults[i];
      if (typeof given !== 'string' || given === '') return undefined;
      const path = resolve(section.endsWith('parameters') ? dataDir : HOME, given);
      if (!isWithin(path, dataDir)) return path;
      settings = withValue(settings, `${section}.${name}`, LAB_DIR + path);
      return LAB_DIR + path;
    });
    if (cert ?? authority) filter.note([section], 'added', "certificates of the lab's CA");
    if (authority !== undefined) authorities.add(authority);
    if (cert === undefined || key === undefined || issued.has(cert)) continue;
    const user = section.startsWith('postgresql') && values['username'];
    const pair = ca.issue(String(user || machine.hostname), hosts);
    issued.add(cert);
    disk.append(cert, pair.cert);
    disk.append(key, pair.key);
  }
  for (const path of authorities) disk.append(path, ca.cert);
  return settings;
}
