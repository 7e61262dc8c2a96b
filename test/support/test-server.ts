// Ties a member process to a Vitest test. `server.ts` itself also serves programs outside Vitest.
import { onTestFinished } from 'vitest';
import { freeAddress } from './member-flags.ts';
import { Server, type ServerOptions } from './server.ts';

/** A server that is not started yet, by default on free ports. It is closed after the test. */
export async function testServer(options: ServerOptions = {}): Promise<Server> {
  const server = new Server({ ...(await freeAddress()), ...options });
  onTestFinished(() => server.close('SIGKILL'));
  return server;
}
