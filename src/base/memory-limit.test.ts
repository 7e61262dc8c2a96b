import { afterAll, expect, it, vi } from 'vitest';

const MIB = 1024 * 1024;
afterAll(() => vi.restoreAllMocks());

/** Modules imported after this call see the limit. */
function reportLimit(bytes: number): void {
  vi.spyOn(process, 'constrainedMemory').mockReturnValue(bytes);
  vi.resetModules();
}

it.each([
  [0, 256],
  [2 ** 64, 256],
  [256 * MIB, 16],
  [16 * MIB, 8],
])(
  'if Node reports a memory limit of %d bytes, the Raft log cache is limited to %i MiB',
  async (bytes, cached) => {
    reportLimit(bytes);
    const { limits } = await import('./limits.ts');
    expect(limits.raftLogBytesMax).toBe(cached * MIB);
  },
);

it("a member raises NOSPACE before its key index exceeds the container's memory limit", async () => {
  reportLimit(128 * MIB);
  const { startEtcd } = await import('../../test/support/kit.ts');
  await using etcd = await startEtcd();
  const fill = async (): Promise<void> => {
    for (let i = 0; i < 500; i++) await etcd.client.put(`${i}`.padEnd(30_000), 'v');
  };
  await expect(fill()).rejects.toThrow('database space exceeded');
  expect((await etcd.client.delete({ prefix: '' })).deleted).toBeGreaterThan(100);
});
