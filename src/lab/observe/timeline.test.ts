import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { decisionIn, Timeline } from './timeline.ts';

it.each([
  ['2025-01-01 10:00:00,123 INFO: promoted self', 'promoted self'],
  ['2025-01-01 10:00:00 +0000 [WARNING] demoting self', 'demoting self'],
  ['{"levelname": "INFO", "message": "promoted self"}', 'promoted self'],
  ['2025-01-01 10:00:00,123 INFO: Lock owner: pg1; I am pg2', undefined],
  ['2025-01-01 10:00:00,123 ERROR: ', undefined],
  ['2025-01-01 10:00:00.123 UTC [7] ERROR:  syntax error', undefined],
])(
  "decisionIn extracts Patroni's promotion or demotion message, if any, from the log line %j",
  (line, decision) => {
    expect(decisionIn(line)).toBe(decision);
  },
);

it('the timeline keeps reading a log after its rotation, and reports a log that it cannot read', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'etcd-lab-log-'));
  const file = join(dir, 'patroni.log');
  writeFileSync(file, 'INFO: before the record began\n');
  const timeline = new Timeline(new Map([['pg1', [file]]]));
  onTestFinished(() => {
    timeline.stop();
    rmSync(dir, { recursive: true });
  });
  const texts = () => timeline.record.messages.map(({ text }) => text);
  timeline.begin();
  appendFileSync(file, 'INFO: first\nINFO: first\n');
  await expect.poll(texts).toEqual(['first']);
  writeFileSync(file, 'INFO: second\n');
  await expect.poll(texts).toEqual(['first', 'second']);
  rmSync(file);
  await expect.poll(() => texts().at(-1)).toContain('the timeline lacks messages of pg1');
});
