/** Measures one round of a fault, in the namespaces that `faults/rows.ts` made, and prints it. */

import { writeSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { must } from '../src/base/assert.ts';
import { FAULTS } from './faults/faults.ts';
import { measureFault } from './faults/round.ts';
import { run } from './processes.ts';

const [name, round = ''] = process.argv.slice(2);
try {
  if (process.pid !== 1 || Object.keys(networkInterfaces()).length > 0) {
    throw new Error('faults are injected only in new network and PID namespaces');
  }
  await run(['ip', 'link', 'set', 'lo', 'up']);
  const fault = FAULTS.find((each) => each.name === name);
  const figures = await measureFault(must(fault, 'the row exists'), JSON.parse(round));
  writeSync(1, JSON.stringify({ figures }));
} catch (error) {
  writeSync(1, JSON.stringify({ failure: error instanceof Error ? error.message : `${error}` }));
}
// The namespaces end with this process, and so does everything in them.
process.exit();
