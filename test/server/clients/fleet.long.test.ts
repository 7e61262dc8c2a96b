// 200 Go clients on a slow link ask for several times the member's memory. None may fail, miss an
// event or have its watch reset, and a bystander must keep its lease.
import { beforeAll, describe, expect, it } from 'vitest';
import { FLEET_LOAD, FLEET_MEMORY_MIB, fleetProgram, runFleet } from './fleet.ts';
import { CAN_LIMIT, limitedMember } from './limited-member.ts';

describe.runIf(CAN_LIMIT)('a member under a memory limit serves a large fleet of clients', () => {
  beforeAll(async () => void (await fleetProgram()), 1_200_000);

  it.each([
    ['lists 5 MiB of small values, and watches', { keys: 20_480, valueBytes: 256 }],
    ['lists 5 MiB of large values, and watches', { keys: 5, valueBytes: 2 ** 20 }],
    ['watches at 20 KiB/s for each client', { keys: 1, events: 3, linkMib: 4 }],
  ])('that %s', async (_, change) => {
    const member = await limitedMember(FLEET_MEMORY_MIB);
    await member.start();
    const load = { ...FLEET_LOAD, ...change };
    const { watchSeconds } = await runFleet(member.url, load);
    // The events did go through the link.
    const eventsMib = (load.clients * load.events * 250) / 1024;
    expect(watchSeconds).toBeGreaterThan((0.9 * eventsMib) / load.linkMib);
  });
});
