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
])('with a reported limit of %d bytes, caches %i MiB of the Raft log', async (bytes, cached) => {
  reportLimit(bytes);
  const { limits } = await import('./limits.ts');
  expect(limits.raftLogBytesMax).toBe(cached * MIB);
});

it('raises NOSPACE before the key index outgrows the container', async () => {
  reportLimit(128 * MIB);
  const { startEtcd } = await import('../index.ts');
  await using etcd = await startEtcd();
  const fill = async (): Promise<void> => {
    for (let i = 0; i < 500; i++) await etcd.client.put(`${i}`.padEnd(30_000), 'v');
  };
  await expect(fill()).rejects.toThrow('database space exceeded');
  expect((await etcd.client.delete({ prefix: '' })).deleted).toBeGreaterThan(100);
});
