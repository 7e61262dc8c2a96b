import { expect, it } from 'vitest';
import { anonymousMib, peakMib } from './processes.ts';

it('private memory leaves out the pages of files, and an exited process has none', () => {
  const status = 'VmHWM:\t 94208 kB\nVmRSS:\t 93184 kB\nRssAnon:\t 30720 kB\nRssFile:\t 62464 kB\n';
  expect([peakMib(status), anonymousMib(status)]).toEqual([92, 30]);
  expect(() => anonymousMib('State:\tZ (zombie)\n')).toThrow('it has exited');
});
