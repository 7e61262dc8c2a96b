/** Implements the deprecated `etcd.services`, which keeps the services' original names. */

import type { StatusResponse } from '../../codec/gen/etcdserverpb.ts';
import type { Member } from '../../member/member.ts';
import type { Services } from '../../member/services.ts';
import type { Method } from '../../server/calls/rpc.ts';

export interface LegacyServices extends Pick<Services, 'kv' | 'cluster'> {
  readonly lease: Services['lease'] & {
    readonly grant: Services['lease']['leaseGrant'];
    readonly revoke: Services['lease']['leaseRevoke'];
    readonly timeToLive: Services['lease']['leaseTimeToLive'];
    readonly leases: Services['lease']['leaseLeases'];
  };
  readonly auth: Services['auth'] & {
    readonly enable: Services['auth']['authEnable'];
    readonly disable: Services['auth']['authDisable'];
    readonly status: Services['auth']['authStatus'];
  };
  readonly maintenance: Omit<Services['maintenance'], 'status' | 'hash' | 'defragment'> & {
    readonly hashKv: Services['maintenance']['hashKV'];
    status(): StatusResponse;
    hash(): ReturnType<Services['maintenance']['hash']>;
    defragment(): ReturnType<Services['maintenance']['defragment']>;
  };
  readonly watch: Pick<Services['watch'], 'tick'> & {
    readonly methods: readonly Method[];
    readonly streamCount: number;
  };
}

export function legacyServices({ services, methods }: Member['served']): LegacyServices {
  const { kv, cluster, lease, auth, maintenance, watch } = services;
  return {
    kv,
    cluster,
    lease: {
      ...lease,
      grant: lease.leaseGrant,
      revoke: lease.leaseRevoke,
      timeToLive: lease.leaseTimeToLive,
      leases: lease.leaseLeases,
    },
    auth: { ...auth, enable: auth.authEnable, disable: auth.authDisable, status: auth.authStatus },
    maintenance: {
      ...maintenance,
      hashKv: maintenance.hashKV,
      status: () => maintenance.status({}) as StatusResponse,
      hash: () => maintenance.hash({}),
      defragment: () => maintenance.defragment({}),
    },
    watch: {
      methods: methods.filter(({ path }) => path === '/etcdserverpb.Watch/Watch'),
      get streamCount() {
        return watch.streamCount();
      },
      tick: watch.tick,
    },
  };
}
