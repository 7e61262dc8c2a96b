// The processes and files of one run. Its hosts are loopback addresses, and it has two ports of its
// own in place of 2379 and 2380, so that runs can overlap.
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import type { AgentOptions } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Authority } from '../../support/certificates.ts';
import { freePort } from '../../support/ports.ts';
import { Program } from '../../support/program.ts';
import {
  CLIENT_PORT,
  CONFIG_FILE,
  launchOf,
  PEER_PORT,
  ROOT_USER,
  type Start,
} from './commands.ts';
import { HOSTS, type Manual } from './site.ts';

/** No member outlives a run that is killed. */
const ENDS_WITH_PARENT = ['setpriv', '--pdeathsig', 'KILL'];
const ROUTINE = /"level":"info"|took too long|request stats/;

/** The programs of one implementation of etcd, and how its manual says to use them. */
export interface Product {
  readonly etcd: readonly string[];
  readonly etcdctl: readonly string[];
  readonly etcdutl: readonly string[];
  readonly manual: Manual;
  /** Gets each command as it begins. */
  readonly trace?: (text: string) => void;
}

export class Hosts {
  readonly root = mkdtempSync(join(tmpdir(), 'etcd-operator-'));
  readonly tls: AgentOptions | null = null;
  readonly #product: Product;
  readonly #ports: readonly number[];
  readonly #programs: Program[] = [];
  readonly #toolEnv: NodeJS.ProcessEnv = {};

  static async open(product: Product, isSecure: boolean): Promise<Hosts> {
    return new Hosts(product, isSecure, [await freePort(), await freePort()]);
  }

  private constructor(product: Product, isSecure: boolean, ports: readonly number[]) {
    this.#product = product;
    this.#ports = ports;
    if (!isSecure) return;
    const ca = new Authority('operator', { folder: this.root });
    const names = HOSTS.map((host) => `127.0.0.${host}`);
    const { cert, key } = ca.issue({ commonName: 'host', names });
    this.tls = { ca: ca.cert, cert, key };
    ca.file('root-user', ROOT_USER);
    this.#toolEnv = {
      ETCDCTL_CACERT: ca.certFile,
      ETCDCTL_CERT: ca.file('host.crt', cert),
      ETCDCTL_KEY: ca.file('host.key', key),
      ETCDCTL_USER: ROOT_USER,
    };
  }

  /** Puts this run's ports into the URLs of a command. */
  withPorts<T>(value: T): T {
    const text = JSON.stringify(value)
      .replaceAll(new RegExp(`:${CLIENT_PORT}\\b`, 'g'), `:${this.#ports[0]}`)
      .replaceAll(new RegExp(`:${PEER_PORT}\\b`, 'g'), `:${this.#ports[1]}`);
    return JSON.parse(text);
  }

  start(start: Start): Program {
    const { args, env, file } = launchOf(start);
    if (file !== null) this.writeConfig(start.name, file);
    const cwd = this.#directory(start.name);
    const program = new Program([...ENDS_WITH_PARENT, ...this.#product.etcd, ...args], {
      env,
      cwd,
    });
    this.#programs.push(program);
    return program;
  }

  writeConfig(name: string, text: string): void {
    writeFileSync(join(this.#directory(name), CONFIG_FILE), text);
  }

  /** Rejects with the tool's error output if it fails. */
  async runTool(tool: 'etcdctl' | 'etcdutl', args: readonly string[], name = '.'): Promise<void> {
    const options = { env: this.#toolEnv, cwd: this.#directory(name) };
    const program = new Program([...this.#product[tool], ...args], options);
    this.#programs.push(program);
    const { code } = await program.end();
    if (code !== 0) throw new Error(`${tool} ${args.join(' ')}:\n${lastLines(program)}`);
  }

  wipe(path: string): void {
    rmSync(join(this.root, path), { recursive: true, force: true });
  }

  /** Kills all processes, and returns the unexpected errors that they have logged. */
  async close(): Promise<string[]> {
    const results = await Promise.allSettled(this.#programs.map((program) => program.close()));
    this.wipe('.');
    return results.flatMap((result) => (result.status === 'rejected' ? `${result.reason}` : []));
  }

  #directory(name: string): string {
    const path = join(this.root, name);
    mkdirSync(path, { recursive: true });
    return path;
  }
}

/** The end of a program's log, preferring what it has complained about. */
export function lastLines({ log }: Program): string {
  const lines = log.trimEnd().split('\n');
  const complaints = lines.filter((line) => !ROUTINE.test(line));
  return (complaints.length > 0 ? complaints : lines)
    .slice(-3)
    .map((line) => `    ${line.slice(0, 900)}`)
    .join('\n');
}
