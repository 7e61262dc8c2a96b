import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { withSandbox } from './sandboxed.ts';

it.runIf(process.platform === 'linux')(
  'an interruption ends a sandbox that is still starting',
  async () => {
    const tmp = mkdtempSync(join(tmpdir(), 'lab-sandboxed-'));
    onTestFinished(() => rmSync(tmp, { recursive: true }));
    // As with bubblewrap early in its start, this program's child would outlive it.
    const bwrap = join(tmp, 'bwrap');
    const script = '#!/bin/sh\n(touch "$0.started"; sleep 30; touch "$0.survived") & wait';
    writeFileSync(bwrap, script, { mode: 0o755 });
    const blueprint = Object({ host: { programs: {}, tools: { bwrap } } });
    const controller = new AbortController();
    const around = { tmp, logPrefix: bwrap, print: () => undefined, signal: controller.signal };
    const ended = withSandbox({}, blueprint, around);
    await expect.poll(() => existsSync(`${bwrap}.started`)).toBe(true);
    controller.abort(new Error('interrupted'));
    await expect(ended).rejects.toThrow('interrupted');
    expect(existsSync(`${bwrap}.survived`)).toBe(false);
  },
);
