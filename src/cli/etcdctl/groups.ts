/** The headings under which etcdctl lists its commands. */

export const KEYS = 'Key-value commands';
export const MAINTENANCE = 'Cluster maintenance commands';
export const CONCURRENCY = 'Concurrency commands';
export const AUTHENTICATION = 'Authentication commands';
export const UTILITY = 'Utility commands';
export const ADDITIONS = 'Additional etcd-node commands';
