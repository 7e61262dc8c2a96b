import { describe, expect, it } from 'vitest';
import { flagsText } from './command-line.ts';
import { inertFlags, inertSettings } from './flags.ts';
import { configFromOptions } from './options.ts';

describe('settings without an effect', () => {
  it('are reported when set', () => {
    const { config } = configFromOptions({ enablePprof: true, memoryMlock: true, maxWals: 3 });
    expect(inertSettings(config)).toEqual(['enable-pprof', 'memory-mlock']);
    expect(inertSettings(configFromOptions({}).config)).toEqual([]);
  });

  it('are marked in --help', () => {
    const lines = flagsText().split('\n');
    const told = lines.filter((_, at) => lines[at + 1]?.endsWith(' Has no effect in this server.'));
    expect(told.map((line) => line.split(/ --| /)[2]).sort()).toEqual([...inertFlags].sort());
  });
});
