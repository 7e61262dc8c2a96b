import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { expect, it, onTestFinished, vi } from 'vitest';
import { createMetrics } from './metrics.ts';

it.each([
  { kernel: 'counts them', size: 3, listings: 0 },
  { kernel: 'does not count them', size: 0, listings: 1 },
])(
  'a scrape lists the open file descriptors $listings times if the Linux kernel $kernel',
  async ({ size, listings }) => {
    const metrics = createMetrics({
      serverVersion: '3.7.1',
      features: [],
      grpcMethods: [],
      extensive: false,
    });
    onTestFinished(() => {
      metrics.close();
      vi.restoreAllMocks();
      syncBuiltinESMExports();
    });
    // The first scrape loads modules, which needs the real file system.
    await metrics.render();
    vi.spyOn(fs, 'statSync').mockReturnValue({ size } as fs.Stats);
    const list = vi.spyOn(fs, 'readdirSync').mockReturnValue(Array(3));
    syncBuiltinESMExports();
    const text = await metrics.render();
    expect(text).toContain('\nprocess_open_fds 3\n');
    expect(text).toContain('\nos_fd_used 3\n');
    expect(list).toHaveBeenCalledTimes(listings);
  },
);
