// The process that power-loss.slow.test.ts records. Before and after each step it writes down the
// states that a power loss may leave.
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { limits } from '../../src/base/limits.ts';
import { PackedRows } from '../../src/base/packed-rows.ts';
import type { Row, RowWrite } from '../../src/base/ports.ts';
import { configFromOptions } from '../../src/config/options.ts';
import { silentLog } from '../../src/log/log.ts';
import { takeOver } from '../../src/member/take-over.ts';
import { systemDisk } from '../../src/platform/disk.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { ALL, del, fingerprint, rowsOf } from './rows.ts';

// At these sizes, the scenarios fill value files and tables.
Object.assign(limits, { valueFileBytes: 3000, valuePendingBytesMax: 1500, engineTableBytes: 1500 });

const [scenario, root = ''] = process.argv.slice(2);
if (scenario === 'takeover') {
  await takeOver(systemDisk, configFromOptions({ dataDir: root }).config, silentLog());
  process.exit(0);
}

const engine = await LevelEngine.open(join(root, 'db'), { writeBufferBytes: 64 * 1024 });
const model = new Map<string, Row>((await engine.scan(ALL)).map((row) => [row.key, row]));

async function step(rows: readonly RowWrite[], act = () => engine.write(rows)) {
  const allow = (...states: string[]) => appendFileSync(join(root, '../progress'), states.join());
  const before = fingerprint(model.values());
  for (const { key, value } of rows) {
    if (value === null) model.delete(key);
    else model.set(key, { key, value });
  }
  allow(before, fingerprint(model.values()));
  await act();
  allow(fingerprint(model.values()));
}

if (scenario === 'flush') {
  // The second batch makes LevelDB begin a new log.
  for (const i of [1, 2]) await step([...rowsOf(`k${i}`, 80, 900), ...rowsOf('m', 3, 2000, i)]);
} else if (scenario === 'value GC') {
  await step([...model.values()].slice(2).map(del));
  await step([], () => engine.compact());
} else if (scenario === 'install') {
  for (const i of [1, 2]) {
    const rows = [...rowsOf('k', 20, 100, i), ...rowsOf('m', 3, 2000, i)];
    const replacement = await engine.beginReplacement(rows.map((row) => PackedRows.of(ALL, [row])));
    await step([...[...model.values()].map(del), ...rows], () => replacement.commit(() => {}));
  }
}
await step(rowsOf('o', 1, 10));
await engine.close();
