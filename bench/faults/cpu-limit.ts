/** Limits the CPU time of a process with a cgroup of its own, as a container runtime does. */

import { existsSync, mkdtempSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

const V1 = '/sys/fs/cgroup/cpu';
const V2 = '/sys/fs/cgroup';

export class CpuLimit {
  readonly #isV1 = existsSync(join(V1, 'cpu.cfs_quota_us'));
  readonly #group = mkdtempSync(join(this.#isV1 ? V1 : V2, 'etcd-bench-'));

  /** The process may run for `quotaMs` in every `periodMs`. */
  apply(pid: number, quotaMs: number, periodMs: number): void {
    if (this.#isV1) {
      this.#write('cpu.cfs_period_us', 1000 * periodMs);
      this.#write('cpu.cfs_quota_us', 1000 * quotaMs);
    } else this.#write('cpu.max', `${1000 * quotaMs} ${1000 * periodMs}`);
    this.#write('cgroup.procs', pid);
  }

  get throttledPeriods(): number {
    const text = readFileSync(join(this.#group, 'cpu.stat'), 'latin1');
    return Number(/^nr_throttled (\d+)/m.exec(text)?.[1]);
  }

  lift(): void {
    if (this.#isV1) this.#write('cpu.cfs_quota_us', -1);
    else this.#write('cpu.max', 'max');
  }

  /** After the process has ended. */
  remove(): void {
    rmdirSync(this.#group);
  }

  #write(file: string, value: string | number): void {
    writeFileSync(join(this.#group, file), String(value));
  }
}
