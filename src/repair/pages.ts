/** Reads pages of rows for a peer under repair. A damaged backend supplies its intact rows. */

import { type Engine, isDamage, type Row } from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';
import type { DamagedBackend } from '../storage/damaged-backend.ts';
import type { KeyRange } from '../storage/digests.ts';
import { isRepairable } from '../storage/repairable.ts';
import { PAGE_BYTES, PAGE_ROWS, type Page } from './row-exchange.ts';

/** Reads a page from a running member's backend, or its intact rows if the scan hits damage. */
export async function pageOfEngine(engine: Engine, range: KeyRange): Promise<Page> {
  const from = range.from as RowKey;
  const to = range.to as RowKey;
  try {
    const rows = await engine.scan({ from, to, limit: PAGE_ROWS, bytesMax: PAGE_BYTES });
    const last = rows.at(-1);
    const isDamaged = isRepairable(engine) && engine.findings.length > 0;
    return { rows, next: last === undefined ? null : `${last.key}\0`, isDamaged };
  } catch (error) {
    if (!isDamage(error) || !isRepairable(engine)) throw error;
    return pageOfDamagedBackend(await engine.remains(), range);
  }
}

export async function pageOfDamagedBackend(
  backend: DamagedBackend | null,
  range: KeyRange,
): Promise<Page> {
  const rows: Row[] = [];
  let count = 0;
  let bytes = 0;
  for await (const row of backend?.rows(range) ?? []) {
    if (count++ === PAGE_ROWS || bytes >= PAGE_BYTES)
      return { rows, next: row.key, isDamaged: true };
    const value = (await backend?.valueOf(row)) ?? null;
    if (value !== null) rows.push({ key: row.key, value });
    bytes += (row.pointer ?? row.record).length;
  }
  return { rows, next: null, isDamaged: true };
}
