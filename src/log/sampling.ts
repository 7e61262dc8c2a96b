/** Limits on how often the same message is logged. */

/** etcd: the first 100 equal messages of a second are written, then every 100th. */
const SAMPLE_FIRST = 100;
const SAMPLE_THEREAFTER = 100;
/** Limit: the most distinct messages counted per second. Any others bypass the sampler. */
const SAMPLED_MESSAGES_MAX = 4096;

export function sampler(now: () => number): (level: string, msg: string) => boolean {
  const counts = new Map<string, number>();
  let second = 0;
  return (level, msg) => {
    const current = Math.floor(now() / 1000);
    if (current !== second) counts.clear();
    second = current;
    const key = `${level} ${msg}`;
    const count = (counts.get(key) ?? 0) + 1;
    if (count === 1 && counts.size >= SAMPLED_MESSAGES_MAX) return true;
    counts.set(key, count);
    return count <= SAMPLE_FIRST || (count - SAMPLE_FIRST) % SAMPLE_THEREAFTER === 0;
  };
}

/** The token bucket's size: how often a message can be logged before it is rate-limited. */
const BURST_LINES = 100;
const LINE_MS = 5000;

interface Bucket {
  tokens: number;
  refilledMs: number;
  suppressed: number;
}

/**
 * A token bucket for each message. A lasting fault can make every request log a warning, and zap's
 * sampling would still write over 100 of them a second.
 *
 * Returns `null` for a line to drop, or how many were dropped since the last one that was written.
 */
export function throttle(now: () => number): (msg: string) => number | null {
  const buckets = new Map<string, Bucket>();
  return (msg) => {
    const nowMs = now();
    let bucket = buckets.get(msg);
    if (bucket === undefined) {
      if (buckets.size >= SAMPLED_MESSAGES_MAX) buckets.clear();
      bucket = { tokens: BURST_LINES, refilledMs: nowMs, suppressed: 0 };
      buckets.set(msg, bucket);
    }
    // Clamp the elapsed time, because the wall clock may have been set back.
    const elapsedMs = Math.max(0, nowMs - bucket.refilledMs);
    bucket.tokens = Math.min(BURST_LINES, bucket.tokens + elapsedMs / LINE_MS);
    bucket.refilledMs = nowMs;
    if (bucket.tokens < 1) {
      bucket.suppressed++;
      return null;
    }
    const { suppressed } = bucket;
    bucket.tokens--;
    bucket.suppressed = 0;
    return suppressed;
  };
}
