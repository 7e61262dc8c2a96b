/** The rows that a member gives to a peer: whatever is intact, even if its own backend is not. */

import { type Engine, isDamage, type Row } from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';
import type { DamagedBackend } from '../storage/damaged-backend.ts';
import type { KeyRange } from '../storage/digests.ts';
import { isRepairable } from '../storage/repairable.ts';
import { PAGE_BYTES, PAGE_ROWS, type Page } from './row-exchange.ts';

/** Of a running member. */
export async function pageOfEngine(engine: Engine, range: KeyRange): Promise<Page> {
  const [from, to] = [range.from as RowKey, range.to as RowKey];
  try {
    const rows = await engine.scan({ from, to, limit: PAGE_ROWS, bytesMax: PAGE_BYTES });
    const last = rows.at(-1);
    const isDamaged = isRepairable(engine) && engine.findings.length > 0;
    return { rows, next: last === undefined ? null : `${last.key}\0`, isDamaged };
  } catch (error) {
    if (!isDamage(error) || !isRepairable(engine)) throw error;
    return pageOfRemains(await engine.remains(), range);
  }
}

export async function pageOfRemains(
  backend: DamagedBackend | null,
  range: KeyRange,
): Promise<Page> {
  const rows: Row[] = [];
  let [count, bytes] = [0, 0];
  for await (const row of backend?.rows(range) ?? []) {
    if (count++ === PAGE_ROWS || bytes >= PAGE_BYTES)
      return { rows, next: row.key, isDamaged: true };
    const value = (await backend?.valueOf(row)) ?? null;
    if (value !== null) rows.push({ key: row.key, value });
    bytes += (row.pointer ?? row.record).length;
  }
  return { rows, next: null, isDamaged: true };
}
