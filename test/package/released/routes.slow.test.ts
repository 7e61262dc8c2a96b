// Every gRPC method and HTTP route of a release responds with the same status in this build.
import { expect, it } from 'vitest';
import { nodeCommand } from '../../compat/binaries.ts';
import { recordedSurface } from './recordings.ts';
import { statusesOf } from './surface.ts';

it('the server keeps the API routes of every earlier release', async () => {
  const { methods, statuses } = recordedSurface();
  const released = Object.entries(methods).map(([path, post]) => ({ path, post }));
  expect(await statusesOf(nodeCommand(), released)).toEqual(statuses);
});
