// Kills a loaded server again and again; see kill9.ts for what must hold afterwards.
// KILLS, CLIENTS and SEED choose the run; RESULTS names a file for the figures.
import { expect, it } from 'vitest';
import { writeResults } from '../cluster/support/results.ts';
import { nodeCommand } from '../compat/binaries.ts';
import { runKills } from './kill9.ts';

const KILLS = Number(process.env['KILLS'] ?? 20);
const CLIENTS = Number(process.env['CLIENTS'] ?? 6);
const SEED = Number(process.env['SEED'] ?? 1);
const CYCLE_MS_MAX = 20_000;

it(`a member loses no acknowledged write in ${KILLS} kills under load`, {
  timeout: KILLS * CYCLE_MS_MAX,
}, async () => {
  console.log(`seed ${SEED}`);
  const options = { command: nodeCommand(), kills: KILLS, clients: CLIENTS, seed: SEED };
  const report = await runKills(options);
  console.log(report);
  await writeResults('kills under load', report);
  expect(report.failures).toEqual([]);
  expect(report.kills).toBe(KILLS);
  expect(report.acknowledged).toBeGreaterThan(KILLS * 10);
});
