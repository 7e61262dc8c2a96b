import { readdirSync, type Stats, statSync } from 'node:fs';
import { expect, it, onTestFinished, vi } from 'vitest';
import { createMetrics } from './metrics.ts';

vi.mock('node:fs', { spy: true });

it.each([
  { kernel: 'counts them', size: 3, listings: 0 },
  { kernel: 'does not count them', size: 0, listings: 1 },
])(
  'a scrape lists the descriptors $listings times if Linux $kernel',
  async ({ size, listings }) => {
    const metrics = createMetrics({
      serverVersion: '3.7.1',
      features: [],
      grpcMethods: [],
      extensive: false,
    });
    onTestFinished(() => {
      metrics.close();
      vi.resetAllMocks();
    });
    vi.mocked(statSync).mockReturnValue({ size } as Stats);
    vi.mocked(readdirSync as (path: string) => string[]).mockReturnValue(['0', '1', '2']);
    const text = await metrics.render();
    expect(text).toContain('\nprocess_open_fds 3\n');
    expect(text).toContain('\nos_fd_used 3\n');
    expect(readdirSync).toHaveBeenCalledTimes(listings);
  },
);
