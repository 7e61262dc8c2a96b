/** The `/health`, `/livez` and `/readyz` checks (etcd's `etcdhttp/health.go`). */

import { ROOT } from '../../auth/auth-store.ts';
import { EtcdError } from '../../base/errors.ts';
import { keyFromText } from '../../base/types.ts';
import { AlarmType, type RangeRequest } from '../../codec/gen/etcdserverpb.ts';
import { readOptions } from '../../mvcc/range.ts';
import type { ReplicaStatus } from '../../replica/roles.ts';
import { type Caller, LOCAL_CALLER } from '../calls/access.ts';
import type { Kv } from '../services/kv.ts';

export interface HealthObserver {
  health(ok: boolean): void;
  /** Records the result of one `/livez` or `/readyz` check. */
  check(type: string, name: string, ok: boolean): void;
}

interface HealthResult {
  readonly ok: boolean;
  readonly body: string;
}

/** As in etcd, a health check does an ordinary range read, which shows up in the metrics. */
const HEALTH_RANGE: RangeRequest = {
  ...readOptions(keyFromText('health')),
  limit: 1,
  keysOnly: true,
  serializable: false,
};

/** As in etcd, health checks run as root, so that permissions cannot make them fail. */
const ROOT_CALLER: Caller = { ...LOCAL_CALLER, commonName: ROOT };

export const STORAGE_DAMAGED = 'STORAGE DAMAGED';

type Check = () => Promise<string | null>;

export interface Health {
  health(query: URLSearchParams): Promise<HealthResult>;
  /** Whether `/livez` or `/readyz` has a check of this name. An empty name means all checks. */
  has(type: 'livez' | 'readyz', name: string): boolean;
  /** Runs the named check of `/livez` or `/readyz`, or all checks if `name` is empty. */
  probe(type: 'livez' | 'readyz', name: string, query: URLSearchParams): Promise<HealthResult>;
}

export function createHealth(
  replica: ReplicaStatus,
  kv: Pick<Kv, 'range'>,
  observer: HealthObserver,
  isDamaged: () => boolean = () => false,
): Health {
  async function read(linearizable: boolean): Promise<string | null> {
    try {
      await kv.range({ ...HEALTH_RANGE, serializable: !linearizable }, ROOT_CALLER);
      return null;
    } catch (error) {
      if (error instanceof EtcdError) return error.message;
      throw error;
    }
  }

  const serializableRead: readonly [string, Check] = ['serializable_read', () => read(false)];
  const checks: Readonly<Record<'livez' | 'readyz', ReadonlyMap<string, Check>>> = {
    livez: new Map([serializableRead]),
    readyz: new Map([
      [
        'data_corruption',
        async () => {
          if (isDamaged()) return STORAGE_DAMAGED;
          return replica.view().alarms.has(AlarmType.CORRUPT) ? 'alarm activated: CORRUPT' : null;
        },
      ],
      serializableRead,
      ['linearizable_read', () => read(true)],
      [
        'non_learner',
        async () =>
          replica.view().members.get(replica.memberId)?.isLearner === true
            ? 'not supported for learner'
            : null,
      ],
    ]),
  };

  /** Returns the first failure, checking in etcd's order, or '' if the member is healthy. */
  async function reason(query: URLSearchParams): Promise<string> {
    if (isDamaged()) return STORAGE_DAMAGED;
    const excluded = query.getAll('exclude');
    for (const { alarm } of replica.view().alarms.list()) {
      const name = alarmName(alarm);
      if (!excluded.includes(name)) return `ALARM ${name}`;
    }
    const serializable = query.get('serializable') === 'true';
    if (!serializable && replica.lead === null) return 'RAFT NO LEADER';
    const failure = await read(!serializable);
    return failure === null ? '' : `RANGE ERROR:${failure}`;
  }

  return {
    async health(query) {
      const why = await reason(query);
      const ok = why === '';
      observer.health(ok);
      const body = JSON.stringify({ health: String(ok), reason: why });
      return { ok, body: ok ? body : `${body}\n` };
    },

    has(type, name) {
      return name === '' || checks[type].has(name);
    },

    async probe(type, name, query) {
      // As in etcd, `exclude` is ignored when a single check is requested.
      const excluded = new Set(name === '' ? query.getAll('exclude') : []);
      const chosen = [...checks[type]].filter(
        ([check]) => (name === '' || check === name) && !excluded.has(check),
      );
      const lines: string[] = [];
      let ok = true;
      for (const [check, run] of chosen) {
        const failure = await run();
        observer.check(type, check, failure === null);
        if (failure !== null) ok = false;
        lines.push(failure === null ? `[+]${check} ok` : `[-]${check} failed: ${failure}`);
      }
      if (!ok) return { ok, body: `${lines.join('\n')}\n\n` };
      const verbose = query.has('verbose') ? lines.map((line) => `${line}\n`).join('') : '';
      return { ok, body: `${verbose}ok\n` };
    },
  };
}

function alarmName(alarm: number): string {
  if (alarm === AlarmType.NOSPACE) return 'NOSPACE';
  return alarm === AlarmType.CORRUPT ? 'CORRUPT' : 'UNKNOWN';
}
