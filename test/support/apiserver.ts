// Runs a real kube-apiserver on any etcd, as docs/testing/kubernetes.md describes, with helpers for
// requests, watches and the other Kubernetes binaries. Its log and metrics reveal problems with the
// etcd.

import { execFile, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { access, writeFile } from 'node:fs/promises';
import { Agent, request } from 'node:https';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { freePort } from './ports.ts';
import { Program } from './program.ts';
import { until } from './until.ts';

const TOKEN = 'secret';
const READY_MS_MAX = 60_000;
const KUBECTL_MS_MAX = 60_000;
const CONNECTIONS_MAX = 16;

/**
 * Errors that kube-apiserver also logs with Go's etcd. At its first start it uses a namespace
 * before it has created it, and two instances on one host compete for the same identity lease.
 */
const USUAL = /namespaces \\"kube-system\\" not found|"Failed to update lease"/;

const run = promisify(execFile);

/** Whether the Kubernetes binaries are on the PATH. */
export const hasKubernetes = ['kube-apiserver', 'kube-controller-manager', 'kubectl'].every(
  (name) => spawnSync(name, ['--help'], { stdio: 'ignore' }).status === 0,
);

/** The fields that the tests read from an object, a list or a Status. */
export interface Resource {
  readonly kind?: string;
  readonly code?: number;
  readonly reason?: string;
  readonly metadata: {
    readonly name: string;
    readonly resourceVersion: string;
    readonly continue?: string;
    readonly remainingItemCount?: number;
  };
  readonly data?: Readonly<Record<string, string>>;
  readonly items?: readonly Resource[];
  readonly subsets?: readonly { readonly addresses: readonly { readonly ip: string }[] }[];
}

export interface Answer {
  readonly status: number;
  readonly body: Resource;
}

export interface Change {
  readonly type: string;
  readonly object: Resource;
}

export interface Watch {
  /** The events received so far. */
  readonly changes: readonly Change[];
  readonly isOver: () => boolean;
  readonly close: () => void;
}

export interface ApiserverOptions {
  /** The directory for keys, certificates and tokens. The apiservers of a cluster share it. */
  readonly dir: string;
  readonly etcd: string;
  /** The address that it advertises for the service `kubernetes`. Nothing connects to it. */
  readonly address: string;
  readonly flags?: readonly string[];
}

export class Apiserver {
  readonly #program: Program;
  readonly #port: number;
  readonly #dir: string;
  readonly #agent = new Agent({
    keepAlive: true,
    maxSockets: CONNECTIONS_MAX,
    // Its certificate is self-signed.
    rejectUnauthorized: false,
  });
  readonly #told = new Set<string>();

  private constructor(program: Program, port: number, dir: string) {
    this.#program = program;
    this.#port = port;
    this.#dir = dir;
  }

  static async start({ dir, etcd, address, flags = [] }: ApiserverOptions): Promise<Apiserver> {
    const port = await freePort();
    const accounts = await prepare(dir);
    const program = new Program([
      'kube-apiserver',
      `--etcd-servers=${etcd}`,
      `--cert-dir=${join(dir, String(port))}`,
      `--token-auth-file=${join(dir, 'tokens.csv')}`,
      '--service-cluster-ip-range=10.0.0.0/24',
      '--service-account-issuer=https://kubernetes.default.svc',
      `--service-account-key-file=${accounts}`,
      `--service-account-signing-key-file=${accounts}`,
      '--bind-address=127.0.0.1',
      `--secure-port=${port}`,
      `--advertise-address=${address}`,
      ...flags,
    ]);
    const server = new Apiserver(program, port, dir);
    try {
      await until('the apiserver is ready', () => server.#isReady(), READY_MS_MAX);
    } catch (cause) {
      await program.close();
      throw new Error(program.log.slice(-4000), { cause });
    }
    await writeFile(server.#config, JSON.stringify(kubeconfig(port)));
    return server;
  }

  get #config(): string {
    return join(this.#dir, `${this.#port}.conf`);
  }

  async #isReady(): Promise<boolean> {
    if (this.#program.hasEnded) throw new Error('it has ended');
    try {
      return (await this.#send('GET', '/readyz')).status === 200;
    } catch {
      return false; // Not listening yet: the caller bounds how long that may last.
    }
  }

  async call(method: string, path: string, body?: object): Promise<Answer> {
    const { status, text } = await this.#send(method, path, body);
    return { status, body: JSON.parse(text) };
  }

  /** Sends a request that must succeed, and returns the response. */
  async ok(method: string, path: string, body?: object): Promise<Resource> {
    const answer = await this.call(method, path, body);
    if (answer.status >= 300) throw new Error(`${method} ${path}: ${JSON.stringify(answer.body)}`);
    return answer.body;
  }

  async #send(method: string, path: string, body?: object) {
    const outgoing = this.#request(method, path, this.#agent);
    outgoing.end(body === undefined ? undefined : JSON.stringify(body));
    const [response] = await once(outgoing, 'response');
    const chunks: Buffer[] = [];
    for await (const chunk of response) chunks.push(chunk);
    return { status: Number(response.statusCode), text: Buffer.concat(chunks).toString() };
  }

  #request(method: string, path: string, agent: Agent) {
    const type = method === 'PATCH' ? 'application/merge-patch+json' : 'application/json';
    const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': type };
    return request({ host: '127.0.0.1', port: this.#port, method, path, agent, headers });
  }

  /** Watches from `resourceVersion` on a separate connection, until either side closes it. */
  async watch(path: string, resourceVersion: string): Promise<Watch> {
    const agent = new Agent({ rejectUnauthorized: false });
    const query = `watch=true&resourceVersion=${resourceVersion}`;
    const outgoing = this.#request('GET', `${path}?${query}`, agent).end();
    const [response] = await once(outgoing, 'response');
    const changes: Change[] = [];
    let isOver = false;
    const over = () => {
      isOver = true;
    };
    // A broken connection also ends the watch. The test then notices any missing events.
    response.on('error', over).on('close', over);
    const lines = createInterface({ input: response }).on('error', over);
    lines.on('line', (line) => changes.push(JSON.parse(line)));
    return { changes, isOver: () => isOver, close: () => outgoing.destroy() };
  }

  async kubectl(...args: readonly string[]): Promise<string> {
    const env = { PATH: process.env['PATH'], HOME: this.#dir, KUBECONFIG: this.#config };
    return (await run('kubectl', args, { env, timeout: KUBECTL_MS_MAX })).stdout;
  }

  /** Starts kube-controller-manager, which creates pods and collects garbage. */
  async startControllers(): Promise<Program> {
    return new Program([
      'kube-controller-manager',
      `--kubeconfig=${this.#config}`,
      `--service-account-private-key-file=${join(this.#dir, 'accounts.key')}`,
      '--bind-address=127.0.0.1',
      `--secure-port=${await freePort()}`,
      `--cert-dir=${join(this.#dir, 'controllers')}`,
    ]);
  }

  /** The sum of a metric's series that have all these labels. */
  async metric(name: string, ...labels: readonly string[]): Promise<number> {
    const { text } = await this.#send('GET', '/metrics');
    const series = text.split('\n').filter((line) => line.startsWith(`${name}{`));
    return series
      .filter((line) => labels.every((label) => line.includes(label)))
      .reduce((sum, line) => sum + Number(line.slice(line.lastIndexOf(' '))), 0);
  }

  /** The errors of its log since the last call. */
  takeErrors(): readonly string[] {
    const errors = this.#program.log.split('\n').filter((line) => /^[EF]\d/.test(line));
    const added = errors.filter((line) => !USUAL.test(line) && !this.#told.has(line));
    for (const line of added) this.#told.add(line);
    return added;
  }

  async stop(signal?: NodeJS.Signals): Promise<void> {
    this.#agent.destroy();
    await this.#program.stop(signal);
  }

  async close(): Promise<void> {
    this.#agent.destroy();
    await this.#program.close();
  }
}

/** Writes the signing key for service accounts, and the credentials of the only user. */
async function prepare(dir: string): Promise<string> {
  const accounts = join(dir, 'accounts.key');
  const exists = await access(accounts).then(
    () => true,
    () => false,
  );
  if (!exists) await run('openssl', ['genrsa', '-out', accounts, '2048']);
  await writeFile(join(dir, 'tokens.csv'), `${TOKEN},admin,1,system:masters\n`);
  return accounts;
}

function kubeconfig(port: number) {
  const cluster = { server: `https://127.0.0.1:${port}`, 'insecure-skip-tls-verify': true };
  return {
    ...{ apiVersion: 'v1', kind: 'Config', 'current-context': 'test' },
    clusters: [{ name: 'test', cluster }],
    users: [{ name: 'admin', user: { token: TOKEN } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'admin' } }],
  };
}
