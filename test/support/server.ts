// The harness for one real member process, of this build or of Go's etcd. A `Server` keeps its
// addresses and data directory across restarts. Closing it fails the test if any of its processes
// has logged an unexpected error.
import { mkdtempSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { must } from '../../src/base/assert.ts';
import {
  type Address,
  freeAddress,
  initialClusterOf,
  type MemberSettings,
  memberFlags,
} from './member-flags.ts';
import { childEnv, type Ending, Program, type ProgramOptions } from './program.ts';
import { until } from './until.ts';

export const THIS_BUILD: readonly string[] = [
  process.execPath,
  '--no-warnings',
  join(import.meta.dirname, '../../dist/etcd.js'),
];
/** Nothing listens here: a single member never dials itself. */
export const ADVERTISED_PEER_URL = 'http://127.0.0.1:23801';
/** The identity that `Server.start` gives a member. `snapshot restore` takes the same flags. */
export const MEMBER_FLAGS: readonly string[] = [
  '--name=twin',
  `--initial-advertise-peer-urls=${ADVERTISED_PEER_URL}`,
  `--initial-cluster=twin=${ADVERTISED_PEER_URL}`,
  '--initial-cluster-token=twin-token',
];
const HEALTHY_MS_MAX = 30_000;
const STOP_MS_MAX = 20_000;
const CLOSE_GRACE_MS = 10_000;

/** `dataDir` defaults to a path in a temporary directory, which `close` removes. */
export interface ServerOptions extends Partial<MemberSettings>, ProgramOptions {
  /** Names the server in failure messages. Default: its name. */
  readonly label?: string;
  /** Default: this build. */
  readonly command?: readonly string[];
  readonly flags?: readonly string[];
}

interface StartOptions extends Pick<ServerOptions, 'label' | 'command' | 'flags'> {
  /** Creates the data directory before the first start. */
  readonly prepare?: (dataDir: string) => Promise<void>;
  /** Advertises the real client URL, so that the member lists of two servers differ. */
  readonly advertiseSelf?: boolean;
  /** Also serves TLS on the client port, with a self-signed certificate. */
  readonly isSecureToo?: boolean;
}

export class Server {
  readonly name: string;
  readonly label: string;
  readonly url: string;
  readonly peerUrl: string;
  /** The host and port of `url`. */
  readonly endpoint: string;
  readonly port: number;
  readonly dataDir: string;
  /** The version that it reports, such as 3.7.1. `start` sets it. */
  version = '';
  readonly #options: ServerOptions & Address;
  readonly #processes: Program[] = [];

  constructor(options: ServerOptions & Address) {
    this.#options = options;
    this.name = options.name;
    this.label = options.label ?? options.name;
    this.url = options.url;
    this.peerUrl = options.peerUrl;
    this.endpoint = new URL(options.url).host;
    this.port = Number(new URL(options.url).port);
    this.dataDir = options.dataDir ?? join(mkdtempSync(join(tmpdir(), 'etcd-server-')), 'data');
  }

  /**
   * Starts a single member on free ports. All such members have the same member and cluster IDs, so
   * their responses can be compared without masking.
   */
  static async start({ flags = [], ...options }: StartOptions = {}): Promise<Server> {
    const address = await freeAddress('twin');
    const { url } = address;
    const tls = ['--auto-tls', `--listen-client-urls=${url},${url.replace('http', 'https')}`];
    const server = new Server({
      ...options,
      ...address,
      advertisedUrl: options.advertiseSelf ? url : 'http://127.0.0.1:23790',
      flags: [...MEMBER_FLAGS, ...(options.isSecureToo ? tls : []), ...flags],
    });
    try {
      await options.prepare?.(server.dataDir);
      await server.start();
      // Go's etcd sets its storage version up to four seconds after the cluster version.
      await until('the storage version', async () => {
        const { etcdcluster, storage = etcdcluster } = await server.#get('/version');
        return storage === etcdcluster;
      });
      return server;
    } catch (error) {
      await server.close('SIGKILL');
      throw error;
    }
  }

  /** The most recent process. */
  get process(): Program {
    return must(this.#processes.at(-1), `${this.label} has been started`);
  }

  get pid(): number {
    return this.process.pid;
  }

  get running(): boolean {
    return this.#processes.at(-1)?.isRunning ?? false;
  }

  /** The stderr and stdout of the most recent process. */
  get log(): string {
    return this.#processes.length === 0 ? '' : this.process.log + this.process.output;
  }

  /** The last lines of the log, truncated for a failure message. */
  tail(): string {
    const lines = this.log.trimEnd().split('\n').slice(-10);
    return lines.map((line) => line.slice(0, 300)).join('\n');
  }

  /** Starts a process without waiting for it. The arguments apply to this process only. */
  spawn(more: readonly string[] = [], command = this.#options.command ?? THIS_BUILD): Program {
    if (this.running) throw new Error(`${this.label} is already running`);
    const options = { env: childEnv(), flags: [], ...this.#options, dataDir: this.dataDir };
    const words = [...command, ...memberFlags(options), ...options.flags, ...more];
    options.onText?.(`\n==== ${words.join(' ')}\n`);
    this.#processes.push(new Program(words, options));
    return this.process;
  }

  async ready(msMax?: number): Promise<void> {
    await this.process.ready(msMax).catch(({ message }: Error) => {
      throw new Error(`${this.label} is not ready: ${message.split('\n', 1)}\n${this.tail()}`);
    });
  }

  /**
   * Starts a process and waits until it is ready, is healthy and knows the cluster version. The
   * version is set by a Raft entry, so waiting for it keeps the log indexes of two servers equal.
   */
  async start(more: readonly string[] = []): Promise<void> {
    this.spawn(more);
    await this.ready();
    const versionIfHealthy = async (): Promise<string | null> => {
      // A restored member may have this alarm.
      const { health } = await this.#get('/health?exclude=NOSPACE');
      const { etcdserver, etcdcluster } = await this.#get('/version');
      return health === 'true' && /^\d/.test(etcdcluster) ? etcdserver : null;
    };
    this.version = await until('health', versionIfHealthy, HEALTHY_MS_MAX).catch((cause) => {
      throw new Error(`${this.label} is not healthy:\n${this.tail()}`, { cause });
    });
  }

  /** Waits for the process to exit. */
  ended(msMax = STOP_MS_MAX): Promise<Ending> {
    return this.process.end(msMax);
  }

  async stop(): Promise<Ending> {
    this.#signal('SIGTERM');
    return this.ended();
  }

  async kill(): Promise<void> {
    this.#signal('SIGKILL');
    await this.process.ended;
  }

  freeze(): void {
    this.#signal('SIGSTOP');
  }

  thaw(): void {
    this.#signal('SIGCONT');
  }

  async wipe(): Promise<void> {
    if (this.running) throw new Error(`${this.label} is running`);
    await rm(this.dataDir, { recursive: true, force: true });
  }

  /** Stops the process, and throws if this or an earlier one has logged an unexpected error. */
  async close(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    await this.#processes.at(-1)?.shutDown(signal, CLOSE_GRACE_MS);
    if (this.#options.dataDir === undefined) {
      await rm(dirname(this.dataDir), { recursive: true, force: true });
    }
    for (const program of this.#processes) await program.close();
  }

  async #get(path: string) {
    const response = await fetch(this.url + path, { signal: AbortSignal.timeout(HEALTHY_MS_MAX) });
    return JSON.parse(await response.text());
  }

  /** Throws if the process has exited, so that a kill cannot hide an earlier crash. */
  #signal(signal: NodeJS.Signals): void {
    if (!this.running) throw new Error(`${this.label} is not running:\n${this.tail()}`);
    this.process.kill(signal);
  }
}

/** Kills and closes every server, and only then throws the first failure. */
export async function closeAll(servers: readonly Server[]): Promise<void> {
  const closing = servers.map((server) => server.close('SIGKILL'));
  await Promise.allSettled(closing);
  await Promise.all(closing);
}

/** The members of a new cluster, which are not started yet. All of them get the `shared` options. */
export function serversOf(
  members: readonly (Address & ServerOptions)[],
  shared: ServerOptions = {},
): Server[] {
  const initialCluster = initialClusterOf(members);
  return members.map((member) => new Server({ initialCluster, ...shared, ...member }));
}
