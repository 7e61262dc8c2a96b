import { expect, it } from 'vitest';
import { cgroupMemoryLimit } from './memory-cgroup.ts';

const NONE = Number.POSITIVE_INFINITY;
const v2Mount = (root: string) => `30 1 0:26 ${root} /cg rw shared:4 - cgroup2 cgroup2 rw\n`;

function limitOf(cgroup: string, mountinfo: string, files: Record<string, string>): number {
  const all = { '/proc/self/cgroup': cgroup, '/proc/self/mountinfo': mountinfo, ...files };
  return cgroupMemoryLimit((path) => new Map(Object.entries(all)).get(path) ?? '');
}

it.each([
  ['its own group', { '/cg/a/b/memory.max': '300\n', '/cg/a/memory.max': 'max\n' }, 300],
  ['a parent', { '/cg/a/b/memory.max': 'max\n', '/cg/a/memory.max': '200\n' }, 200],
  ['the root of a namespace', { '/cg/a/b/memory.max': '300\n', '/cg/memory.max': '100\n' }, 100],
  ['memory.high', { '/cg/a/memory.max': '300\n', '/cg/a/memory.high': '250\n' }, 250],
  ['no other group', { '/cg/a/c/memory.max': '300\n' }, NONE],
])(
  'the cgroup v2 memory limit is the lowest among the group and its ancestors (set by: %s)',
  (_, files, bytes) => {
    expect(limitOf('0::/a/b\n', v2Mount('/'), files)).toBe(bytes);
  },
);

it('the memory limit is read from a mounted cgroup subtree only if the process belongs to that subtree', () => {
  const files = { '/cg/memory.max': '100\n' };
  expect(limitOf('0::/a\\x2db/c\n', v2Mount('/a\\134x2db'), files)).toBe(100);
  expect(limitOf('0::/ab/c\n', v2Mount('/a'), files)).toBe(NONE);
  expect(limitOf('0::/../c\n', v2Mount('/'), files)).toBe(NONE);
});

it.each([
  ['200', 200],
  ['9223372036854771712', NONE],
])(
  'the cgroup v1 memory limit is derived from a hierarchical_memory_limit of %s',
  (text, bytes) => {
    const mounts = `40 36 0:36 /pod/c /cg/memory rw - cgroup cgroup rw,memory\n${v2Mount('/')}`;
    const files = { '/cg/memory/memory.stat': `rss 1\nhierarchical_memory_limit ${text}\n` };
    expect(limitOf('4:memory:/pod/c\n1:cpu:/\n0::/\n', mounts, files)).toBe(bytes);
  },
);

it('no memory limit is found on a system without cgroups', () => {
  expect(limitOf('', '', {})).toBe(NONE);
});
