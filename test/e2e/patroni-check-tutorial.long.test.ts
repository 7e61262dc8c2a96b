// The Patroni tutorial, with the installed tarball. Needs PostgreSQL, Patroni and a quiet machine.
import { it } from 'vitest';
import { expectTutorial } from '../install/tutorial.ts';
import { PAGE_MS_MAX } from '../support/page.ts';

/** Durations, numbers of lost rows, and references to notes. */
const FIGURES = /(?<= )[\d.]+(?= [s!])|\[[\d,]+\]/g;

it('finds lost writes, and none after the advice', { timeout: PAGE_MS_MAX }, async () => {
  await expectTutorial('check-patroni', FIGURES);
});
