// Podman with storage of its own, and a base image made from this machine's files, because no
// registry is needed then. Containers have no network unless a test gives them one. Needs root,
// Debian, podman and runc.
import { execFile } from 'node:child_process';
import { realpathSync } from 'node:fs';
import { chmod, copyFile, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Program } from '../support/program.ts';

export const BASE = 'localhost/node-only';
export const PODMAN_MS_MAX = 1_500_000;
const run = promisify(execFile);

/**
 * `$1` is the root to fill, and `$2` Node. Beside Node and npm it gets a shell and basic tools,
 * all of which Node's slim images have too.
 */
const FILL_ROOT = String.raw`set -euo pipefail
npm=$(dirname "$(dirname "$(realpath "$(command -v npm)")")")
mkdir -p "$1" && cd "$1"
mkdir -p etc usr/{bin,sbin,lib,lib64,local/bin,local/lib/node_modules}
mkdir -m 1777 tmp
ln -s usr/{bin,sbin,lib,lib64} .
files=$(dpkg -L bash coreutils dash grep hostname sed util-linux |
  grep -E '^(/usr)?/bin/' | xargs -I{} find {} -maxdepth 0 ! -type d)
libraries=$({ ldd "$2" $files 2>/dev/null || true; } | grep -oP '/\S+(?= \(0x)' | sort -u)
# The last two are for native modules.
cp --parents --dereference --force $files $libraries /lib/*/lib{rt,util}.so.1 .
# The loader needs this to find libraries outside its default directories.
cp /etc/ld.so.cache etc
cp "$2" usr/local/bin/node
cp -r "$npm" usr/local/lib/node_modules/npm
ln -s ../lib/node_modules/npm/bin/npm-cli.js usr/local/bin/npm
ln -s ../lib/node_modules/npm/bin/npx-cli.js usr/local/bin/npx
printf 'root:x:0:0::/:/bin/sh\nnode:x:1000:1000::/tmp:/bin/sh\n' >etc/passwd
printf 'root:x:0:\nnode:x:1000:\n' >etc/group
echo 'hosts: files dns' >etc/nsswitch.conf
tar -cf "$1.tar" .
rm -r "$1"`;

/** crun refuses hybrid cgroups, and a machine may forbid raising limits to podman's defaults. */
const CONFIG = `[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
[containers]
log_driver = "k8s-file"
http_proxy = false
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
`;

export class Podman {
  readonly directory: string;

  private constructor(directory: string) {
    this.directory = directory;
  }

  /** The base image has the executable `node`. */
  static async open(node = process.execPath): Promise<Podman> {
    const podman = new Podman(await mkdtemp(join(tmpdir(), 'etcd-podman-')));
    const root = join(podman.directory, 'base');
    await writeFile(join(podman.directory, 'containers.conf'), CONFIG);
    await run('bash', ['-c', FILL_ROOT, 'bash', root, realpathSync(node)]);
    const settings = [
      'ENV PATH=/usr/local/bin:/usr/bin',
      'ENV npm_config_cache=/npm-cache',
      'ENV npm_config_offline=true',
      `ENV npm_config_registry=${(await run('npm', ['config', 'get', 'registry'])).stdout.trim()}`,
      // Node's images have an entry point, which etcd's has not.
      'ENTRYPOINT ["env"]',
    ];
    await podman.run('import', ...settings.map((each) => `--change=${each}`), `${root}.tar`, BASE);
    return podman;
  }

  /** Downloads what `npm ci` needs, and returns the option that gives it to a container. */
  async npmCache(): Promise<string> {
    const cwd = join(this.directory, 'download');
    const cache = join(this.directory, 'npm-cache');
    await mkdir(cwd);
    for (const name of ['package.json', 'package-lock.json']) await copyFile(name, join(cwd, name));
    await run('npm', ['ci', '--ignore-scripts', '--no-audit', `--cache=${cache}`], { cwd });
    await run('chown', ['-R', '1000:1000', cache]);
    return `--volume=${cache}:/npm-cache`;
  }

  /** A new directory to mount, which belongs to root. */
  async hostDirectory(): Promise<string> {
    const path = await mkdtemp(join(this.directory, 'mount-'));
    await chmod(path, 0o755);
    return path;
  }

  #command(args: readonly string[]): string[] {
    const paths = ['root', 'runroot', 'tmpdir'].map(
      (name) => `--${name}=${this.directory}/${name}`,
    );
    const config = `CONTAINERS_CONF=${this.directory}/containers.conf`;
    return ['env', config, 'podman', ...paths, ...args];
  }

  /** Returns stdout. A failure shows the end of it too. */
  async run(...args: string[]): Promise<string> {
    const [file = '', ...rest] = this.#command(args);
    const options = { timeout: PODMAN_MS_MAX, maxBuffer: 1 << 26 };
    const { stdout } = await run(file, rest, options).catch((error) => {
      throw new Error(`${error.message}\n${error.stdout.slice(-20_000)}`);
    });
    return stdout.trim();
  }

  /** `podman run` in the foreground: the program has the container's log and exit code. */
  start(name: string, ...args: string[]): Program {
    const network = args.some((arg) => arg.startsWith('--network')) ? [] : ['--network=none'];
    return new Program(
      this.#command(['run', '--pull=never', `--name=${name}`, ...network, ...args]),
    );
  }

  async removeContainers(): Promise<void> {
    await this.run('rm', '--all', '--force', '--time=0');
  }

  async close(): Promise<void> {
    await this.removeContainers();
    await rm(this.directory, { recursive: true });
  }
}
