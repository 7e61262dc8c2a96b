// `list.txt` has every sync of `src`, and each of them is made in the scenarios that it names.
import './recorder.ts';
import { existsSync } from 'node:fs';
import { expect, it } from 'vitest';
import { storeNames, systemDisk } from '../../../src/platform/disk.ts';
import { startEtcd } from '../../support/kit.ts';
import { BACKEND } from './backend-scenarios.ts';
import { FILES } from './file-scenarios.ts';
import { record, type Scenario } from './losses.ts';
import { PROGRAMS } from './program-scenarios.ts';
import { LISTED, SITES, sitesIn, sitesOf } from './sites.ts';

const SCENARIOS: Record<string, Scenario> = { ...BACKEND, ...FILES, ...PROGRAMS };
const TESTS = [...new Set(LISTED.flatMap(({ tests }) => tests))];

it('list.txt has every sync of src, with a scenario or a test file', () => {
  expect(LISTED.map(({ name }) => name)).toEqual(SITES.map(({ file, call }) => `${file} ${call}`));
  expect(TESTS.filter((test) => !(test in SCENARIOS) && !existsSync(test))).toEqual([]);
});

it.each(['await file.datasync();', 'fs.fsyncSync(fd);', '  flush: true,', 'open(path, O_DSYNC);'])(
  'a new sync is found in %j',
  (line) => expect(sitesIn('new.ts', line)).toHaveLength(1),
);

it.each(Object.entries(SCENARIOS).filter(([name]) => TESTS.includes(name)))(
  'the scenario "%s" makes the syncs that are listed for it',
  async (name, scenario) => {
    const { moments } = await record(scenario);
    const made = new Set(moments.flatMap(({ sync }) => (sync ? sitesOf(sync) : [])));
    const missing = LISTED.filter(({ tests, site }) => tests.includes(name) && !made.has(site));
    expect(missing.map(({ site }) => site)).toEqual([]);
  },
);

it('a member in memory keeps its data directory in a simulated power loss', async () => {
  await using etcd = await startEtcd();
  await etcd.client.put('key', 'value');
  await etcd.crash();
  await etcd.restart();
  expect(await etcd.dump()).toEqual({ key: 'value' });
});

it('a parent that may not be read is left unsynced, and any other failure is reported', async () => {
  const failing = (code: string) => ({ ...systemDisk, syncDir: () => Promise.reject({ code }) });
  await expect(storeNames(failing('EACCES'), ['a/b'])).resolves.toBeUndefined();
  await expect(storeNames(failing('EIO'), ['a/b'])).rejects.toEqual({ code: 'EIO' });
});
