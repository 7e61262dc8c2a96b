// Limits the memory of a process with a cgroup of its own, as a container runtime does. Needs root.
import { existsSync, mkdtempSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

const MOUNT = '/sys/fs/cgroup';

export class MemoryGroup {
  readonly #group = mkdtempSync(join(parentGroup(), 'etcd-test-'));
  readonly #isV1 = existsSync(join(this.#group, 'memory.limit_in_bytes'));

  constructor(mib: number) {
    const bytes = `${mib * 2 ** 20}`;
    writeFileSync(this.#file('limit_in_bytes', 'max'), bytes);
    const swap = this.#file('memsw.limit_in_bytes', 'swap.max');
    if (existsSync(swap)) writeFileSync(swap, this.#isV1 ? bytes : '0');
  }

  /** A command that runs `command` in this group, in the same process. */
  within(command: readonly string[]): readonly string[] {
    return ['sh', '-c', 'echo $$ > "$0/cgroup.procs" && exec "$@"', this.#group, ...command];
  }

  /** After the process has ended. Throws if the kernel had to kill it. */
  remove(): void {
    const events = readFileSync(this.#file('oom_control', 'events'), 'latin1');
    rmdirSync(this.#group);
    if (!/^oom_kill 0$/m.test(events)) throw new Error('the member ran out of memory');
  }

  #file(v1: string, v2: string): string {
    return join(this.#group, `memory.${this.#isV1 ? v1 : v2}`);
  }
}

/**
 * This process's own group. In v2, only the root may both have processes and limit its children, so
 * there it is the nearest group that limits its children.
 */
function parentGroup(): string {
  const groups = readFileSync('/proc/self/cgroup', 'utf8');
  const v1 = /^\d+:memory:(.*)$/m.exec(groups)?.[1];
  if (v1 !== undefined) return join(MOUNT, 'memory', v1);
  for (let group = /^0::(.*)$/m.exec(groups)?.[1] ?? '/'; ; group = dirname(group)) {
    const controllers = readFileSync(join(MOUNT, group, 'cgroup.subtree_control'), 'latin1');
    if (controllers.includes('memory')) return join(MOUNT, group);
    if (group === '/') throw new Error('no cgroup has the memory controller enabled');
  }
}
