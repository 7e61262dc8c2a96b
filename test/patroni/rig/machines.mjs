// The rig's machines: network namespaces on one bridge, where nftables drops packets.
import { execFileSync, spawn } from 'node:child_process';
import { openSync, readdirSync, statSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';

const run = (program, ...args) => execFileSync(program, args, { timeout: 60_000 });
const ip = (line) => run('ip', ...line.split(' '));

/** Returns the first truthy result of `find`, or undefined after `ms`. */
export async function poll(ms, find) {
  for (const end = performance.now() + ms; performance.now() < end; await setTimeout(500)) {
    const found = await find();
    if (found) return found;
  }
}

export async function until(what, find) {
  const found = await poll(180_000, find);
  if (!found) throw new Error(`timed out waiting for ${what}`);
  return found;
}

/** The machines have addresses in 10.0.0.0/16. The clients have the bridge's own address. */
export function createBridge() {
  for (const path of ['/run', '/dev/shm']) run('mount', '-t', 'tmpfs', 'tmpfs', path);
  ip('link set lo up');
  ip('link add lan up type bridge');
  ip('addr add 10.0.0.254/16 dev lan');
  run('nft', 'table bridge lan { chain between { type filter hook forward priority 0; }; }');
}

/** Drops the packets between machines that have this nftables match. */
export const drop = (match) => run('nft', `add rule bridge lan between ${match} drop`);

export const stopDropping = () => run('nft', 'flush chain bridge lan between');

/** Cuts these machines off from all others, but not from each other or from the clients. */
export function cutOff(machines) {
  const set = `{ ${machines.map(({ address }) => address).join(', ')} }`;
  drop(`ip saddr ${set} ip daddr != ${set}`);
  drop(`ip saddr != ${set} ip daddr ${set}`);
}

export class Machine {
  /** The command of each program that the machine starts when it boots. */
  #commands = new Map();
  #children = new Map();

  constructor(address) {
    this.address = address;
    ip(`netns add ${address}`);
    ip(`link add ${address} up master lan type veth peer name eth0 netns ${address}`);
    for (const line of ['link set lo up', 'link set eth0 up', `addr add ${address}/16 dev eth0`]) {
      ip(`-n ${address} ${line}`);
    }
  }

  install(name, command) {
    this.#commands.set(name, command);
    this.boot();
  }

  /** Starts the programs that do not run. */
  boot() {
    for (const [name, command] of this.#commands) {
      if (this.#children.has(name)) continue;
      const log = openSync(`${name}-${this.address}.log`, 'a');
      const args = [`--net=/run/netns/${this.address}`, ...command];
      const options = { stdio: ['ignore', log, log], env: { PATH: process.env.PATH } };
      const child = spawn('nsenter', args, options).on('exit', () => this.#children.delete(name));
      this.#children.set(name, child);
    }
  }

  signal(name, signal) {
    this.#children.get(name)?.kill(signal);
  }

  /** Signals every process of the machine but the programs that it started itself. */
  signalDescendants(signal) {
    const own = [...this.#children.values()].map(({ pid }) => pid);
    const network = statSync(`/run/netns/${this.address}`).ino;
    // The rig has a PID namespace of its own, so /proc lists no foreign process.
    for (const pid of readdirSync('/proc').map(Number).filter(Boolean)) {
      if (own.includes(pid)) continue;
      try {
        if (statSync(`/proc/${pid}/ns/net`).ino === network) process.kill(pid, signal);
      } catch (error) {
        if (!['ENOENT', 'ESRCH', 'EACCES'].includes(error.code)) throw error;
      }
    }
  }

  /** The packets are dropped first, so that no peer sees a connection close. */
  powerOff() {
    cutOff([this]);
    for (const name of this.#children.keys()) this.signal(name, 'SIGKILL');
    this.signalDescendants('SIGSTOP');
    this.signalDescendants('SIGKILL');
  }
}
