// Preloaded into a member. On SIGUSR2 it collects garbage and prints the resources in use.
// With LEAK_PLANTED, a directory, it leaks a little of everything for each connection.
import { createSecretKey, randomUUID } from 'node:crypto';
import { subscribe } from 'node:diagnostics_channel';
import { openSync, readdirSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const { LEAK_ADDON, LEAK_PLANTED } = process.env;
const allocated = createRequire(import.meta.url)(LEAK_ADDON);

const isBusy = () => process.getActiveResourcesInfo().some((kind) => /Req|Process/.test(kind));

process.on('SIGUSR2', async () => {
  // The least of several: finalizers run between collections, and scrubs and backups come and go.
  const least = {};
  for (let i = 0; i < 6; i++) {
    await sleep(5);
    for (let tries = 0; tries < 1000 && isBusy(); tries++) await sleep(2);
    globalThis.gc();
    const usage = {
      heap: process.memoryUsage().heapUsed,
      native: allocated(),
      descriptors: readdirSync('/proc/self/fd').length,
    };
    for (const [name, value] of Object.entries(usage))
      least[name] = Math.min(least[name] ?? value, value);
  }
  process.stdout.write(`${JSON.stringify(least)}\n`);
});

// SIGWINCH moves the member's monotonic clock ahead.
const now = performance.now.bind(performance);
let skippedMs = 0;
performance.now = () => now() + skippedMs;
process.on('SIGWINCH', () => {
  skippedMs += 31_000;
  process.stdout.write('skipped\n');
});

if (LEAK_PLANTED) {
  const kept = [];
  subscribe('net.server.socket', () => {
    kept.push([Array(32).fill(0), createSecretKey(Buffer.alloc(512))]);
    if (kept.length % 50 === 0) openSync(join(LEAK_PLANTED, randomUUID()), 'w');
  });
}
