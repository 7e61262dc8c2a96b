/** Rebuilds a member's backend between two incarnations, on the member's disk and listeners. */

import { rethrowFirst } from '../../base/errors.ts';
import type { MemberPorts } from '../ports.ts';
import { type RebuildOptions, type Rebuilt, rebuildBackend } from './rebuild.ts';

/** Clients are turned away meanwhile, and peers are served only what the rebuild needs. */
export async function rebuildFromPorts(
  { clock, random, yieldToLoop, log, openAuth, directory: { disk }, network }: MemberPorts,
  given: Pick<RebuildOptions, 'config' | 'backends' | 'keyIndex' | 'signal'>,
  damage: Error,
): Promise<Rebuilt> {
  const { config, backends, keyIndex, signal } = given;
  using resources = new DisposableStack();
  network.suspendClients();
  const peerClient = resources.adopt(network.openPeerClient(), (client) => client.close());
  resources.defer(() => network.suspendPeers());
  const options: RebuildOptions = {
    config,
    clock,
    random,
    yieldToLoop,
    log,
    openAuth,
    disk,
    backends,
    keyIndex,
    signal,
    peerClient,
    connect(ids, onRemote) {
      network.suspendPeers();
      const transport = network.connect(ids, onRemote);
      transport.serve(null);
      return transport.peers;
    },
  };
  return await rebuildBackend(options, damage).catch(rethrowFirst);
}
