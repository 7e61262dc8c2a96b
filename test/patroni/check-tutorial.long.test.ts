// The Patroni tutorial, with the installed wheel, and the manual's sound file. Needs PostgreSQL,
// Patroni and a quiet machine.
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { expectTutorial } from '../package/tutorial.ts';
import { PAGE_MS_MAX } from '../support/page.ts';
import { CHECK_FIGURES } from '../support/patroni-matrix.ts';
import { startCheck } from '../support/patroni-scenario.ts';

const { PATRONI = 'patroni' } = process.env;

it("the tutorial's check finds lost writes, and none once its advice is applied", {
  timeout: PAGE_MS_MAX,
}, async () => {
  await expectTutorial('check-patroni', CHECK_FIGURES);
});

it("the manual's file passes every scenario", { timeout: PAGE_MS_MAX }, async () => {
  const [, file = ''] =
    /```yaml\n(.*?)```/s.exec(readFileSync('docs/patroni/settings.md', 'utf8')) ?? [];
  const run = startCheck(file, ['--patroni', PATRONI]);
  const { code } = await run.program.end(PAGE_MS_MAX);
  expect(run.program.output).toContain('CONDITIONAL patroni.yml: it survived 12 of 12 scenarios');
  expect(run.result.readings.map(({ id }) => id)).toEqual(['watchdog']);
  expect(code).toBe(0);
});
