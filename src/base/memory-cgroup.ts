/** The memory limit that Linux's control groups put on a process; see cgroups(7) and proc(5). */

/** Returns '' for a file that cannot be read. */
type Read = (path: string) => string;

/** The lowest memory limit of the process's cgroup and its ancestors, or infinity if none. */
export function cgroupMemoryLimit(read: Read): number {
  const groups = read('/proc/self/cgroup');
  const v1 = /^\d+:(?:[^:]*,)?memory(?:,[^:]*)?:(.*)$/m.exec(groups)?.[1];
  const group = v1 ?? /^0::(.*)$/m.exec(groups)?.[1];
  // A path with ".." lies outside this cgroup namespace, so no mount here shows the group.
  if (group === undefined || group.split('/').includes('..')) return Number.POSITIVE_INFINITY;
  const type = v1 === undefined ? / - cgroup2 / : / - cgroup \S+ (\S*,)?memory(,|$)/;
  const mounts = read('/proc/self/mountinfo').split('\n');
  const limits = mounts
    .filter((mount) => type.test(mount))
    .flatMap((mount) => directoriesOf(group, mount))
    .flatMap((directory) =>
      v1 === undefined
        ? [read(`${directory}/memory.max`), read(`${directory}/memory.high`)]
        : // v1 reports the lowest limit of all ancestors, even those a container cannot see.
          (/(?<=^hierarchical_memory_limit )\d+/m.exec(read(`${directory}/memory.stat`)) ?? []),
    );
  // An unlimited group reports "max" in v2, and about 2^63 in v1. Ignore both.
  return Math.min(...limits.map(Number).filter((bytes) => bytes > 0 && bytes < 2 ** 62));
}

/**
 * Returns the directories in which a cgroup mount shows `group` and its ancestors, or none if the
 * group lies outside the mount. `mount` is a line of /proc/self/mountinfo.
 */
function directoriesOf(group: string, mount: string): string[] {
  const [root = '', mountPoint = ''] = mount.split(' ').slice(3, 5).map(unescapeOctal);
  const base = root === '/' ? '' : root;
  if (!`${group}/`.startsWith(`${base}/`)) return [];
  const names = group.slice(base.length).split('/');
  return names.map((_, i) => mountPoint + names.slice(0, i + 1).join('/'));
}

function unescapeOctal(field: string): string {
  return field.replace(/\\([0-7]{3})/g, (_, code) => String.fromCharCode(Number.parseInt(code, 8)));
}
