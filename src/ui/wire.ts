/** The JSON of the gateway's responses. Fields that are 0, empty or false are omitted. */

/** The responses of unary calls, by path. */
export interface Responses {
  'auth/status': { enabled?: boolean };
  'auth/authenticate': { token: string };
  'auth/user/get': { roles?: string[] };
  'auth/role/get': { perm?: { permType?: string; key?: string; range_end?: string }[] };
  'maintenance/status': {
    header: Header;
    version: string;
    leader?: string;
    raftTerm?: string;
    raftIndex?: string;
    raftAppliedIndex?: string;
    dbSize?: string;
    dbSizeInUse?: string;
    dbSizeQuota?: string;
    errors?: string[];
  };
  'cluster/member/list': { members?: WireMember[] };
  'kv/range': { header: Header; kvs?: WireKeyValue[]; count?: string };
  'kv/txn': { succeeded?: boolean };
  'lease/grant': object;
  'lease/revoke': object;
  'lease/leases': { leases?: { ID: string }[] };
  'lease/timetolive': { TTL?: string; grantedTTL?: string; keys?: string[] };
}

interface Header {
  member_id: string;
  revision?: string;
}

interface WireMember {
  ID: string;
  name?: string;
  isLearner?: boolean;
  clientURLs?: string[];
  peerURLs?: string[];
}

export interface WireKeyValue {
  key: string;
  value?: string;
  create_revision?: string;
  mod_revision?: string;
  version?: string;
  lease?: string;
}

export interface WireEvent {
  type?: 'DELETE';
  kv: WireKeyValue;
}

export interface WatchResponse {
  result?: {
    header: Header;
    created?: boolean;
    canceled?: boolean;
    cancel_reason?: string;
    compact_revision?: string;
    events?: WireEvent[];
  };
  error?: { message: string };
}
