// Records how long a member's event loop turns take. It is loaded with --import, so the server
// needs no hook. It writes a line to `$TURNS/<pid>.turns` for each long turn or GC pause, and at
// least every 100 ms. Times are in milliseconds of the machine's monotonic clock.
//   turn <start> <end> <time waiting for a CPU> <CPU time>
//   gc <start> <end>
// Sampling can overstate a turn by up to 2 ms.

import { closeSync, openSync, readSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { PerformanceObserver } from 'node:perf_hooks';
import { isMainThread } from 'node:worker_threads';

const LOOK_MS = 2;
const LONG_MS = 10;
const LINE_EVERY_MS = 100;
const PAUSE_MS_MIN = 1;

const folder = process.env.TURNS;

if (isMainThread && folder !== undefined) {
  const file = openSync(join(folder, `${process.pid}.turns`), 'a');
  const schedule = openSync(`/proc/self/task/${process.pid}/schedstat`, 'r');
  const buffer = Buffer.alloc(128);
  /** This thread's total CPU time, and its total time waiting for a CPU. */
  const spent = () => {
    const text = buffer.latin1Slice(0, readSync(schedule, buffer, 0, buffer.length, 0));
    const [ran, waited] = text.split(' ');
    return { ran: Number(ran) / 1e6, waited: Number(waited) / 1e6 };
  };
  const now = () => Number(process.hrtime.bigint() / 1000n) / 1000;
  const origin = now() - performance.now();

  let last = { at: now(), ...spent() };
  let toldAt = last.at;
  let longestMs = 0;
  let line = '';
  const timer = setInterval(() => {
    const look = { at: now(), ...spent() };
    const ms = look.at - last.at;
    if (ms >= longestMs) {
      const parts = [last.at, look.at, look.waited - last.waited, look.ran - last.ran];
      line = `turn ${parts.map((part) => part.toFixed(1)).join(' ')}\n`;
      longestMs = ms;
    }
    last = look;
    if (ms < LONG_MS && look.at - toldAt < LINE_EVERY_MS) return;
    writeSync(file, line);
    toldAt = look.at;
    longestMs = 0;
  }, LOOK_MS);
  timer.unref();

  new PerformanceObserver((list) => {
    for (const { startTime, duration } of list.getEntries()) {
      if (duration < PAUSE_MS_MIN) continue;
      const began = origin + startTime;
      writeSync(file, `gc ${began.toFixed(1)} ${(began + duration).toFixed(1)}\n`);
    }
  }).observe({ entryTypes: ['gc'] });

  process.once('exit', () => closeSync(file));
}
