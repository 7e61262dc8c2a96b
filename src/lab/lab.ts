/** A running Patroni lab: its programs and their links to etcd. It is the current directory. */

import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { CommandError, Exit } from '../commands/command.ts';
import { yaml } from '../config/yaml.ts';
import { FaultProxy } from '../platform/fault-proxy.ts';
import type { Dcs } from './files.ts';
import { asUser, type Processes, type User } from './processes.ts';

export type Print = (text: string) => void;

export interface Lab {
  readonly folder: string;
  readonly nodes: readonly string[];
  readonly binDir: string;
  readonly user: User | null;
  readonly processes: Processes;
  /** By node. Faults on a link outlast restarts of its node. */
  readonly links: ReadonlyMap<string, Link>;
  /** Aborted to stop the lab, with a `CommandError` if it has failed. */
  readonly end: AbortController;
}

interface Link {
  readonly proxy: FaultProxy;
  /** Sends Patroni through the proxy. Its file stays fit for copying, and for patronictl. */
  readonly env: Readonly<Record<string, string>>;
}

interface DcsSection {
  readonly hosts?: string | readonly string[];
  readonly cacert?: string;
  readonly cert?: string;
  readonly key?: string;
}

interface NodeConfig extends Partial<Record<Dcs, DcsSection>> {
  readonly restapi: { readonly connect_address: string };
  readonly postgresql: { readonly connect_address: string };
}

export function labError(text: string): CommandError {
  return new CommandError(Exit.ERROR, text);
}

/** Users may edit these files, so they are the only record of a lab's settings. */
export function configOf<Config = NodeConfig>(name: string): Config {
  try {
    return yaml().parse(readFileSync(`${name}.yml`, 'utf8')) ?? {};
  } catch (error) {
    throw labError(`cannot read ${name}.yml: ${(error as Error).message}`);
  }
}

export function dcsOf(node: string): Dcs {
  return configOf(node).etcd === undefined ? 'etcd3' : 'etcd';
}

/** A node gets a link if its file lists `hosts` as host:port, as the lab writes them. */
export async function openLinks(nodes: readonly string[]): Promise<Map<string, Link>> {
  const links = new Map<string, Link>();
  for (const node of nodes) {
    const dcs = dcsOf(node);
    const hosts = String(configOf(node)[dcs]?.hosts).split(/\s*,\s*/);
    if (!hosts.every((host) => /^(127\.0\.0\.1|localhost):\d+$/.test(host))) continue;
    const proxy = new FaultProxy();
    const urls = await Promise.all(hosts.map((host) => proxy.forward(`http://${host}`)));
    const env = {
      [`PATRONI_${dcs.toUpperCase()}_HOSTS`]: urls.map((url) => new URL(url).host).join(),
      // Otherwise Patroni switches to the URLs that the members advertise.
      [`PATRONI_${dcs.toUpperCase()}_USE_PROXIES`]: 'true',
    };
    links.set(node, { proxy, env });
  }
  return links;
}

export async function startProgram(lab: Lab, name: string): Promise<void> {
  if (lab.processes.has(name)) throw labError(`${name} is already running`);
  const file = join(lab.folder, `${name}.yml`);
  if (lab.nodes.includes(name)) {
    return lab.processes.start(name, ['patroni', file], lab.user, lab.links.get(name)?.env);
  }
  const [node = '', program = ''] = process.argv;
  return lab.processes.start(name, [node, '--no-warnings', program, '--config-file', file], null);
}

export async function stopProgram(
  lab: Lab,
  name: string,
  signal: 'SIGTERM' | 'SIGKILL',
): Promise<void> {
  await lab.processes.end(name, signal);
  // A killed Patroni leaves its PostgreSQL running.
  const data = join(name, 'data');
  if (!existsSync(join(data, 'postmaster.pid'))) return;
  const args = ['stop', '-m', 'immediate', '-D', data];
  const options = { stdio: 'pipe', ...(lab.user === null ? {} : asUser(lab.user)) } as const;
  spawnSync(join(lab.binDir, 'pg_ctl'), args, options);
}

export function oneOf(names: readonly string[], name: string | undefined): string {
  if (name !== undefined && names.includes(name)) return name;
  throw labError(`expected one of ${names.join(', ')}`);
}

export const seconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;
