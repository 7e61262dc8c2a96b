/** Preloaded into a member: each SIGUSR2 logs the number of JavaScript calls since the last one. */

import { writeSync } from 'node:fs';
import { Session } from 'node:inspector';

const session = new Session();
session.connect();
session.post('Profiler.enable');
session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: false });
let signals = 0;
process.on('SIGUSR2', () => {
  session.post('Profiler.takePreciseCoverage', (error, coverage) => {
    if (error !== null) throw error;
    const functions = coverage.result.flatMap((script) => script.functions);
    const calls = functions.reduce((sum, { ranges }) => sum + (ranges[0]?.count ?? 0), 0);
    writeSync(2, `${calls} calls before signal ${++signals}\n`);
  });
});
