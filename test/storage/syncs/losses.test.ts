// Power loss at every sync of the quick scenarios. `omissions.slow.test.ts` runs all of them.
import './recorder.ts';
import { expect, it } from 'vitest';
import { BACKEND } from './backend-scenarios.ts';
import { FILES } from './file-scenarios.ts';
import { Losses, record, type Scenario } from './losses.ts';

const { migration: _, ...quick } = { ...BACKEND, ...FILES };

it.each(Object.entries<Scenario>(quick))(
  'no power loss in the scenario "%s" loses data, unless nothing is synced',
  async (_, scenario) => {
    const losses = new Losses(scenario, await record(scenario));
    expect(await losses.first()).toBeNull();
    expect(await losses.first(({ caller }) => caller !== null)).not.toBeNull();
  },
);
