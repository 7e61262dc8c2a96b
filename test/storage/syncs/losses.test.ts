// Power loss at every sync of the main scenarios. `omissions.slow.test.ts` runs all of them.
import './recorder.ts';
import { expect, it } from 'vitest';
import { BACKEND } from './backend-scenarios.ts';
import { FILES } from './file-scenarios.ts';
import { Losses, record } from './losses.ts';

const SCENARIOS = { ...BACKEND, ...FILES };

it.each(['creation', 'batches', 'install', 'killed WAL', 'exchange', 'join record'] as const)(
  'no power loss in the scenario "%s" loses data, unless nothing is synced',
  async (name) => {
    const scenario = SCENARIOS[name];
    const losses = new Losses(scenario, await record(scenario));
    expect(await losses.first()).toBeNull();
    expect(await losses.first(({ caller }) => caller !== null)).not.toBeNull();
  },
);
