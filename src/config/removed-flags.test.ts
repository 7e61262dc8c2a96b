import { expect, it } from 'vitest';
import { parseCommandLine } from './command-line.ts';

it.each(['ext-old-patroni', 'ext-open-member-list'])(
  'a member starts, with a warning, if %s is still set as a flag, a variable or a key',
  (name) => {
    const variable = `ETCD_${name.toUpperCase().replaceAll('-', '_')}`;
    for (const [args, env] of [
      [[`--${name}`, '--name=a'], {}],
      [[`--${name}=false`], {}],
      [[], { [variable]: 'true' }],
      [['--config-file=etcd.yml'], {}],
    ] as const) {
      const result = parseCommandLine(args, env, () => `${name}: true\n`);
      const warning = { level: 'warn', msg: expect.stringContaining('Patroni needs no setting') };
      const notes = expect.arrayContaining([expect.objectContaining(warning)]);
      expect(result).toMatchObject({ kind: 'run', notes });
    }
  },
);
