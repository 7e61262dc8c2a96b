// The Patroni tutorial, with the installed wheel. Needs PostgreSQL, Patroni and a quiet machine.
import { it } from 'vitest';
import { expectTutorial } from '../package/tutorial.ts';
import { PAGE_MS_MAX } from '../support/page.ts';
import { CHECK_FIGURES } from '../support/patroni-matrix.ts';

it("the tutorial's check finds lost writes, and none once its advice is applied", {
  timeout: PAGE_MS_MAX,
}, async () => {
  await expectTutorial('check-patroni', CHECK_FIGURES);
});
