/** What members advise when the operator has to act, and that the advice works. */

import { describe, expect, it } from 'vitest';
import { must } from '../../../../src/base/assert.ts';
import { restore, save } from './backups.ts';
import { checkServing } from './checks.ts';
import { running } from './compared.ts';
import { add, bootstrapTogether, grow, PROCEDURES, remove } from './procedures.ts';
import { Site } from './site.ts';

const FORCE = '--force-new-cluster';
const ALONE = 'is a cluster of its own';

describe('the advice to recover from a lost quorum', () => {
  it.each(['the state existing', '--ext-join', '--ext-join-may-found'])(
    'is logged by all members if two of three start without data and with %s',
    async (way) => {
      const { site, a, b, c } = await running();
      await site.empty(b, c);
      await site.until(5000);
      site.mayBootstrap = way === '--ext-join-may-found';
      for (const machine of [b, c]) {
        site.configure(machine, site.mayBootstrap ? 'new' : 'existing');
        if (way === '--ext-join') site.addExtJoin(machine);
        site.start(machine);
      }
      await site.until(20_000);
      expect(site.warnedOf(FORCE)).toHaveLength(3);
      await PROCEDURES['recover from lost quorum'](site, a);
      expect(site.acknowledged.size).toBe(20);
      await checkServing(site, [a, b, c]);
    },
  );

  it('is not logged during an election, or by a member that has a leader', async () => {
    const { site, a, b, c } = await running();
    await PROCEDURES['move the leader'](site, a);
    site.warnings.length = 0;
    await site.stop(a);
    await checkServing(site, [b, c]);
    site.network.isIgnored = ({ to, type }) => to === a.memberId && type === 'app';
    site.start(a);
    await site.until(10_000);
    expect(site.warnedOf('member cannot serve requests')).toHaveLength(1);
    expect(site.warnedOf(FORCE)).toHaveLength(0);
  });
});

describe('the advice to restore with a new token', () => {
  const MISSED = 'has missed the restore';

  async function restoreTwoOfThree(token: string) {
    const { site, a, b, c } = await running();
    const backup = must(await save(site, a), 'it serves');
    await site.empty(a, b);
    for (const machine of [a, b]) {
      site.configure(machine, 'new', token);
      await restore(site, machine, backup);
    }
    await site.until(5000);
    site.start(a);
    await site.until(5000);
    site.start(b);
    await site.until(20_000);
    return { site, a, b, c };
  }

  it('is logged by restored members that wait beside one that missed the restore', async () => {
    const { site, a, b, c } = await restoreTwoOfThree('first');
    expect([site.accepts(a), site.accepts(b)]).toEqual([false, false]);
    expect(site.warnedOf(MISSED)).toContain(a);

    const backup = { engine: c.disk.backends.copyOfServing(), acknowledged: site.acknowledged };
    await site.empty(a, b, c);
    for (const machine of site.members) {
      site.configure(machine, 'new', 'second');
      await restore(site, machine, backup);
    }
    await site.startInAnyOrder();
    await checkServing(site, site.members);
  });

  it('is not logged if the token was new', async () => {
    const { site, a, b } = await restoreTwoOfThree('second');
    await checkServing(site, [a, b]);
    expect(site.warnedOf(MISSED)).toEqual([]);
  });
});

describe('the warning that a member is a cluster of its own', () => {
  async function restartAll(site: Site): Promise<void> {
    await PROCEDURES['restart all'](site);
    await checkServing(site, site.members);
  }

  it('is logged by a one-member cluster whose configuration lists three members, until they join', async () => {
    const site = new Site(1);
    await bootstrapTogether(site, 1);
    const three = site.machines.slice(0, 3);
    site.members = three;
    for (const machine of three) site.configure(machine, 'new');
    site.members = three.slice(0, 1);
    await restartAll(site);
    expect(site.warnedOf(ALONE)).toHaveLength(1);

    site.warnings.length = 0;
    for (const machine of three.slice(1)) await add(site, machine);
    await restartAll(site);
    expect(site.warnedOf(ALONE)).toHaveLength(0);
  });

  it.each([bootstrapTogether, grow])(
    'is not logged when a cluster shrinks to one member',
    async (start) => {
      const { site, a, b, c } = await running(start);
      await remove(site, a);
      await remove(site, b);
      await restartAll(site);
      expect(c.running?.replica.view().members.list()).toHaveLength(1);
      expect(site.warnings.filter(({ text }) => text.includes(ALONE))).toHaveLength(0);
    },
  );

  it('is not logged after a start with --force-new-cluster', async () => {
    const { site, a } = await running();
    await PROCEDURES['recover from lost quorum'](site, a);
    expect(site.warnedOf(ALONE)).toHaveLength(0);
  });
});
