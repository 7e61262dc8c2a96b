// Every DCS fault of the Patroni lab, against real Patroni. Each takes about 45 s.
import { describe, expect, it } from 'vitest';
import {
  ask,
  isInstalled,
  LAB_MS_MAX,
  leaderIn,
  sql,
  start,
  useLab,
} from '../support/patroni-lab.ts';

useLab();

describe.runIf(isInstalled)('the Patroni lab', { timeout: LAB_MS_MAX }, () => {
  it.each(['etcd3', 'etcd'])(
    'on %s is writable without quorum only with --failsafe',
    async (dcs) => {
      await start('--nodes', '2', '--dcs', dcs, '--failsafe');
      expect(await ask('lose-quorum')).toMatch(
        /failsafe mode is enabled.*Writes stayed available/s,
      );
      await sql('create table written_without_quorum ()');
      await ask('heal');

      await ask('failsafe', 'off');
      expect(await ask('lose-quorum')).toMatch(/demot.*have been unavailable for/s);
      await expect(sql('create table refused ()')).rejects.toThrow('read-only');
      expect(await ask('heal')).toContain('Writes were unavailable for');
      expect(await sql('select count(*) from written_without_quorum')).toBe('0');
    },
  );

  it('recovers from a cut, latency and a full quota', async () => {
    await start('--nodes', '2', '--tls');
    expect(await ask('cut')).toMatch(/pg1 +demot.*pg2 +promoted/s);
    expect(await ask('list')).toContain('Fault: pg1 is cut off');
    expect(leaderIn(await ask('heal'))).toBe('pg2');

    expect(await ask('latency', '6s', 'pg2')).toMatch(/pg2 +demot/);
    expect(await ask('heal')).toContain('Writes were unavailable for');

    expect(await ask('fill-quota')).toContain('database space exceeded');
    await ask('stop');
    // Patroni could not get a lease if the alarm were still raised.
    await start();
    await sql('create table recovered ()');
    expect(await ask('heal')).toBe('No fault is active.\n');
  });
});
