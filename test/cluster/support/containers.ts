// Stands in for Compose and the kubelet: each start of a container gets a new network namespace and
// address, its names follow it, and its volume stays. A container that exits is not restarted.

import { execFileSync } from 'node:child_process';
import { appendFileSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Program } from '../../support/program.ts';
import { withHostsFile } from './hosts-file.ts';
import type { Host, Network } from './network.ts';

export interface ContainerSpec {
  readonly hostNames: readonly string[];
  readonly env: Readonly<Record<string, string>>;
  readonly args: readonly string[];
}

/** The image's working directory, where the volume is mounted. */
const IN_VOLUME = [
  ...['mount -t tmpfs none /var/lib', 'mkdir /var/lib/etcd', 'mount --bind "$0" /var/lib/etcd'],
  ...['cd /var/lib/etcd', 'exec "$@"'],
].join(' && ');
/** The file keeps its inode and its size, so that a reader never finds it truncated. */
const HOSTS_BYTES = 2048;

export class Containers {
  readonly running = new Map<number, { readonly host: Host; readonly program: Program }>();
  readonly #network: Network;
  readonly #dir: string;
  readonly #command: readonly string[];
  readonly #specOf: (number: number) => ContainerSpec;

  constructor(
    network: Network,
    dir: string,
    command: readonly string[],
    specOf: (number: number) => ContainerSpec,
  ) {
    this.#network = network;
    this.#dir = dir;
    this.#command = command;
    this.#specOf = specOf;
    writeFileSync(join(dir, 'hosts'), '');
  }

  async start(...numbers: readonly number[]): Promise<void> {
    for (const number of numbers) {
      const host = await this.#network.host();
      const { env, args } = this.#specOf(number);
      const volume = join(this.#dir, `${number}`);
      mkdirSync(volume, { recursive: true });
      const command = host.within([
        ...withHostsFile(join(this.#dir, 'hosts')),
        ...['sh', '-c', IN_VOLUME, volume, 'setpriv', '--pdeathsig', 'KILL', '--'],
        ...[...this.#command, ...args],
      ]);
      const onText = (text: string): void => appendFileSync(`${volume}.log`, text);
      this.running.set(number, { host, program: new Program(command, { env, onText }) });
      this.#publishNames();
    }
  }

  /** Kills the containers. Their addresses fall silent, and their names no longer resolve. */
  async kill(...numbers: readonly number[]): Promise<void> {
    const victims = numbers.flatMap((number) => this.running.get(number) ?? []);
    for (const number of numbers) this.running.delete(number);
    await Promise.all(victims.map(({ program }) => program.close()));
    for (const { host } of victims) {
      const [file = '', ...args] = host.within(['ip', 'address', 'flush', 'dev', 'eth0']);
      execFileSync(file, args);
    }
    this.#publishNames();
  }

  loseVolume(number: number): void {
    rmSync(join(this.#dir, `${number}`), { recursive: true });
  }

  /** The newest address comes first, so a shared name leads a joiner to itself. */
  #publishNames(): void {
    const lines = [...this.running]
      .toReversed()
      .map(([number, { host }]) => `${host.address} ${this.#specOf(number).hostNames.join(' ')}`);
    const text = ['127.0.0.1 localhost', ...lines].join('\n').padEnd(HOSTS_BYTES, '\n');
    writeFileSync(join(this.#dir, 'hosts'), text, { flag: 'r+' });
  }
}
