import type { EtcdCluster } from '../../src/index.ts';

/** Makes a member the leader. The function has no imports, so tests can paste it into a program. */
export async function makeLeader(cluster: EtcdCluster, name: string): Promise<EtcdCluster> {
  const first = await cluster.leader();
  if (first.name !== name) {
    let isMoved = false;
    const moved = first.client.maintenance
      .moveLeader(String(first.clientUrls[0]), cluster.member(name).memberId)
      .finally(() => {
        isMoved = true;
      });
    await first.waitForCall({ method: 'moveLeader' });
    // In real time, `advance` rejects.
    while (!isMoved) await cluster.advance('100ms').catch(() => moved);
    await moved;
  }
  if ((await cluster.leader()).name !== name) throw new Error(`${name} is not the leader`);
  return cluster;
}
