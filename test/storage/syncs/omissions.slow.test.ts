// Leaves out each sync of `list.txt` in turn.
/** @module-tag ci-long */
import './recorder.ts';
import { beforeAll, describe, expect, it } from 'vitest';
import { BACKEND } from './backend-scenarios.ts';
import { FILES } from './file-scenarios.ts';
import { Losses, record, type Scenario } from './losses.ts';
import { PROGRAMS } from './program-scenarios.ts';
import { LISTED, sitesOf } from './sites.ts';

describe.each(Object.entries<Scenario>({ ...BACKEND, ...FILES, ...PROGRAMS }))(
  'a power loss in the scenario "%s"',
  (scenarioName, scenario) => {
    let losses: Losses;
    beforeAll(async () => {
      losses = new Losses(scenario, await record(scenario));
    });

    it('loses no data', async () => {
      expect(await losses.first()).toBeNull();
    });

    for (const { name, site, remark } of LISTED.filter(({ tests }) => tests[0] === scenarioName)) {
      it(`loses ${remark ? 'no data' : 'data'} without ${name} in line ${site.line}`, async () => {
        const loss = await losses.first((sync) => sitesOf(sync).includes(site));
        expect(loss).toEqual(remark ? null : expect.any(String));
      });
    }
  },
);
