// A server on its own host of the test network, with a log file and a gRPC client. Its process
// exits with the tests, even if they crash.

import { createWriteStream, type WriteStream } from 'node:fs';
import { join } from 'node:path';
import { Server } from '../../support/server.ts';
import { Api } from './api.ts';
import type { Host } from './network.ts';
import type { Program } from './programs.ts';

export interface MemberOptions {
  readonly name: string;
  readonly program: Program;
  readonly host: Host;
  /** Holds the data directory and the log file. */
  readonly dir: string;
  readonly flags: readonly string[];
}

export class Member extends Server {
  /** What the next launch runs. */
  program: Program;
  readonly host: Host;
  readonly api = new Api(this.endpoint);
  /** `name=url`, as in --initial-cluster. */
  readonly entry = `${this.name}=${this.peerUrl}`;
  readonly #logFile: WriteStream;

  constructor({ name, program, host, dir, flags }: MemberOptions) {
    super({
      name,
      url: `http://${host.address}:2379`,
      peerUrl: `http://${host.address}:2380`,
      dataDir: join(dir, `${name}.etcd`),
      initialCluster: '',
      flags,
      onText: (text) => void this.#logFile.write(text),
    });
    this.program = program;
    this.host = host;
    this.#logFile = createWriteStream(join(dir, `${name}.log`));
  }

  launch(initialCluster: string, state: 'new' | 'existing', more: readonly string[] = []): void {
    this.spawn(
      [`--initial-cluster=${initialCluster}`, `--initial-cluster-state=${state}`, ...more],
      this.host.within(['setpriv', '--pdeathsig', 'KILL', '--', ...this.program.command]),
    );
  }

  override async close(): Promise<void> {
    this.api.close();
    await super.close('SIGKILL').finally(() => new Promise((done) => this.#logFile.end(done)));
  }
}
