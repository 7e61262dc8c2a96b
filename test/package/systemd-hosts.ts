// Debian hosts that run systemd as PID 1, on a private network with no route out. Each is a
// systemd-nspawn container on its own overlay of one cached root. Needs root and cgroup v2, which
// may be part of a hybrid hierarchy.
import { existsSync, readFileSync } from 'node:fs';
import { copyFile, mkdir, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { cached } from '../support/cache.mjs';
import { Program } from '../support/program.ts';
import { until } from '../support/until.ts';
import { run } from './installation.ts';

const SUITE = 'bookworm';
const PACKAGES = 'systemd-sysv,dbus,iproute2,curl,adduser,procps,openssl,rpm,libatomic1';
const WAIT_MS_MAX = 120_000;

/** Where each host has the debs of Debian's `etcd-server` and `etcd-client`, not yet installed. */
export const DEBIAN_ETCD = '/srv/etcd-server_*.deb /srv/etcd-client_*.deb';

function debianRoot(): Promise<string> {
  return cached(`etcd-node-debian/${SUITE}-${PACKAGES}`.replaceAll(',', '+'), async (root) => {
    await run(['debootstrap', '--variant=minbase', `--include=${PACKAGES}`, SUITE, root]);
    const script = `apt-get update; cd /srv; apt-get download etcd-server etcd-client
      : >/etc/apt/sources.list; apt-get update; apt-get clean; : >/etc/resolv.conf
      systemctl mask systemd-logind.service console-getty.service`;
    await run(['chroot', root, 'sh', '-ec', script]);
  });
}

/**
 * Boots a host, and boots it again whenever nspawn exits with 133, which means a reboot. The
 * arguments are the cached root, an empty directory and the host name. The console is not passive,
 * because PID 1 can block on a terminal that is not read.
 */
const BOOT = `set -e
mount -t tmpfs layers "$2"
cd "$2"
mkdir upper work root
mount -t overlay overlay -o "lowerdir=$1,upperdir=upper,workdir=work" root
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs run /run
echo "$3" >root/etc/hostname
echo "127.0.0.1 localhost $3" >root/etc/hosts
rm -f root/etc/machine-id; systemd-machine-id-setup --root=root
export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
until systemd-nspawn --boot --directory=root --machine="$3" --register=no --keep-unit \\
  --console=read-only --resolv-conf=off --link-journal=no || [ $? != 133 ]; do :; done`;

export function childrenOf(pid: number): number[] {
  try {
    const text = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8');
    return text.split(' ').filter(Boolean).map(Number);
  } catch {
    // The process has exited.
    return [];
  }
}

export class Host {
  readonly name: string;
  readonly ip: string;
  readonly #holder: Program;
  /** The process ID of the host's systemd, as this machine sees it. */
  #init = 0;

  constructor(name: string, ip: string, holder: Program) {
    this.name = name;
    this.ip = ip;
    this.#holder = holder;
  }

  /** Waits until the next boot has reached `basic.target`. Services may still be starting. */
  async booted(): Promise<void> {
    const before = this.#init;
    const find = () => {
      if (this.#holder.hasEnded) throw new Error(`${this.#holder.log}${this.#holder.output}`);
      // The chain of processes is unshare, the shell, nspawn and systemd.
      const pids = childrenOf(this.#holder.pid).flatMap(childrenOf).flatMap(childrenOf);
      const socket = (pid: number) => `/proc/${pid}/root/run/dbus/system_bus_socket`;
      return pids.find((pid) => pid !== before && existsSync(socket(pid)));
    };
    this.#init = await until(`the boot of ${this.name}`, find, WAIT_MS_MAX);
    await this.sh('systemctl start basic.target');
  }

  async reboot(): Promise<void> {
    // systemd's signal for a reboot. `systemctl reboot` could be killed before it has returned.
    await run(['kill', '-s', 'RTMIN+5', String(this.#init)]);
    await this.booted();
  }

  #enter(script: string): string[] {
    const env = ['PATH=/usr/local/bin:/usr/sbin:/usr/bin', 'DEBIAN_FRONTEND=noninteractive'];
    const shell = ['bash', '-euc', `exec </dev/null\n${script}`];
    return ['nsenter', `--target=${this.#init}`, '-a', '-r', '-w', 'env', '-i', ...env, ...shell];
  }

  /** Runs a script as root, and returns its stdout. Rejects with all its output if it fails. */
  async sh(script: string): Promise<string> {
    const program = this.start(script);
    const { code } = await program.end(WAIT_MS_MAX);
    if (code !== 0) throw new Error(`${this.name}: ${script}\n${program.output}${program.log}`);
    return program.output.trim();
  }

  /** A signal reaches only `nsenter`, and not the script, which runs until the host is killed. */
  start(script: string): Program {
    return new Program(this.#enter(script));
  }

  /** The path under which this machine sees a file of the host. */
  pathOf(file: string): string {
    return `/proc/${this.#init}/root${file}`;
  }

  copy(from: string, to: string): Promise<void> {
    return copyFile(from, this.pathOf(to));
  }

  async write(path: string, text: string): Promise<void> {
    await this.sh(`mkdir -p "$(dirname ${path})"; cat >${path} <<'END'\n${text}\nEND`);
  }

  /** A property of `etcd.service`, as `systemctl show` names it. */
  property(name: string): Promise<string> {
    return this.sh(`systemctl show --value --property=${name} etcd`);
  }

  /** What the latest process of `etcd.service` has logged. */
  async journal(): Promise<string> {
    const id = await this.property('InvocationID');
    return this.sh(`journalctl --sync; journalctl --all -o cat _SYSTEMD_INVOCATION_ID=${id}`);
  }

  /** Waits until that process has logged `text`. */
  async logged(text: string): Promise<void> {
    const hasText = async () => (await this.journal()).includes(text);
    await until(`${this.name} to log "${text}"`, hasText, WAIT_MS_MAX, () => sleep(200));
  }

  /** Waits until that process has exited, and returns how: `exited 0` or `killed 15`, for example. */
  async ending(): Promise<string> {
    const isGone = async () => (await this.property('MainPID')) === '0';
    await until(`the member on ${this.name} to exit`, isGone, WAIT_MS_MAX, () => sleep(200));
    const how = (await this.property('ExecMainCode')) === '1' ? 'exited' : 'killed';
    return `${how} ${await this.property('ExecMainStatus')}`;
  }
}

/** Gives a host the Node that runs the tests, as the package `nodejs` that 0.7.0 needs. */
export async function provideNode(host: Host): Promise<void> {
  await host.copy(process.execPath, '/usr/bin/node');
  const fields = `Version: ${process.versions.node}\nArchitecture: all\nMaintainer: -\nDescription: -`;
  await host.write('/tmp/nodejs/DEBIAN/control', `Package: nodejs\n${fields}`);
  await host.sh('dpkg-deb --build /tmp/nodejs; dpkg --install /tmp/nodejs.deb');
}

export class Network implements AsyncDisposable {
  /** Holds the network namespace of the bridge, whose address is 10.10.10.1. */
  readonly #bridge = new Program(['unshare', '--net', 'sh', '-c', 'echo ready; exec sleep 1d']);
  readonly #cleanups: (() => Promise<unknown>)[] = [() => this.#bridge.close()];
  readonly #booted: Host[] = [];

  static async open(): Promise<Network> {
    const network = new Network();
    await network.#bridge.saw('ready');
    const script = 'ip link add br0 up type bridge; ip address add 10.10.10.1/24 dev br0';
    await run(network.#outside(script));
    return network;
  }

  #outside(script: string): string[] {
    return ['nsenter', `--target=${this.#bridge.pid}`, '--net', 'bash', '-euc', script];
  }

  /** Starts a script that is on the network but on no host, and so outlives their reboots. */
  start(script: string): Program {
    const program = new Program(this.#outside(script));
    this.#cleanups.push(() => program.close());
    return program;
  }

  /** Boots `etcd-1` at 10.10.10.10, `etcd-2` at 10.10.10.11, and so on. `files` go to /srv. */
  async boot(files: Readonly<Record<string, string>>): Promise<Host> {
    const number = this.#booted.length + 1;
    const [name, ip] = [`etcd-${number}`, `10.10.10.${9 + number}`];
    const root = await debianRoot();
    const layers = await mkdtemp(join(tmpdir(), 'etcd-host-'));
    this.#cleanups.push(() => rm(layers, { recursive: true }));
    const cgroup = await this.#newCgroup(name);
    const namespaces = '--cgroup --mount --net --pid --fork --kill-child --mount-proc';
    const enter = `echo $$ >${cgroup}/cgroup.procs && exec unshare ${namespaces} sh -c "$@"`;
    const holder = new Program(['sh', '-c', enter, 'sh', BOOT, 'sh', root, layers, name]);
    this.#cleanups.push(() => holder.close());
    const host = new Host(name, ip, holder);
    await host.booted();
    this.#booted.push(host);
    await run(
      this.#outside(`ip link add ${name} up master br0 type veth peer name eth0 netns ${holder.pid}
        nsenter --target=${holder.pid} --net sh -ec '
          ip link set lo up; ip link set eth0 up; ip address add ${ip}/24 dev eth0'`),
    );
    for (const [file, path] of Object.entries(files)) await host.copy(path, `/srv/${file}`);
    return host;
  }

  /** Limits the traffic to a host. `rate` is in the syntax of `tc`. */
  async limitRate({ name }: Host, rate: string): Promise<void> {
    await run(
      this.#outside(`tc qdisc add dev ${name} root tbf rate ${rate} burst 32k latency 100ms`),
    );
  }

  /** Creates a cgroup below this process's own, in which a host's systemd makes its tree. */
  async #newCgroup(name: string): Promise<string> {
    const [mount = ''] = (await run(['findmnt', '-nt', 'cgroup2', '-o', 'TARGET'])).split('\n');
    const own = /^0::(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1];
    const path = join(mount, must(own, 'cgroup v2 is mounted'), `${name}-${this.#bridge.pid}`);
    await mkdir(path);
    this.#cleanups.push(async () => {
      const isEmpty = () => readFileSync(`${path}/cgroup.events`, 'utf8').includes('populated 0');
      await until(`the processes of ${name} to exit`, isEmpty);
      await run(['find', path, '-type', 'd', '-delete']);
    });
    return path;
  }

  /** Kills the hosts, and then throws if a member has logged an unexpected error. */
  async [Symbol.asyncDispose](): Promise<void> {
    const search = `journalctl --sync; journalctl -o cat -u etcd | grep '"unexpected error"' || true`;
    const found = await Promise.allSettled(this.#booted.splice(0).map((host) => host.sh(search)));
    for (const cleanup of this.#cleanups.splice(0).reverse()) await cleanup();
    for (const each of found) {
      if (each.status === 'rejected') throw each.reason;
      if (each.value !== '') throw new Error(`a member logged unexpected errors:\n${each.value}`);
    }
  }
}
