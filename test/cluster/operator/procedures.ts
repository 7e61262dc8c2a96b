// The procedures of docs/operating and of Pigsty's playbooks. Each begins and ends with a cluster
// that serves. One that does not apply to the site, such as removing its only member, does nothing.
import { must } from '../../../src/base/assert.ts';
import { FORMS, ROOT_USER } from './commands.ts';
import type { Member, Site } from './site.ts';

const MEMBERS_MAX = 5;

export const PROCEDURES = {
  'add a voter': (site: Site) => grow(site, false),
  'add a learner and promote it': (site: Site) => grow(site, true),
  'remove a member': remove,
  'replace a disk': replaceDisk,
  'restart a member': restartOne,
  'restart the members in turn': restartInTurn,
  'restart all members together': restartTogether,
  'change the address of a member': moveOne,
  'change the addresses of all members': moveAll,
  'take a backup': backUp,
  'restore a backup on one host': (site: Site) => restore(site, 1),
  'restore a backup on three hosts': (site: Site) => restore(site, 3),
  'recover from lost quorum': recoverQuorum,
  'wipe and rebuild': rebuild,
  'reuse a freed host': reuseHost,
};

export type Procedure = keyof typeof PROCEDURES;

export function bootstrap(site: Site): void {
  const size = site.pick('size', [1, 2, 3, 3, 3, 3]);
  for (let host = 1; host <= size; host++) {
    site.used.add(host);
    site.newMember(host);
  }
  startNewCluster(site);
}

/** `absent` is listed but never starts, and is removed once the others serve. */
function startNewCluster(site: Site, absent?: Member): void {
  for (const member of site.members) site.configure(member, 'new');
  const present = site.members.filter((member) => member !== absent);
  // With `ext-join-may-found`, the members wait for each other.
  const mayBeLate = present.length > 2 && !site.traits.hasExtJoin;
  const late = mayBeLate && site.chance('a host is late', 25) ? present.pop() : undefined;
  for (const member of present) site.start(member);
  const url = site.clientUrl(must(present[0], 'a member'));
  if (site.traits.isSecure) {
    const args = ['user', 'add', ROOT_USER];
    site.run({ do: 'etcdctl', endpoints: [url], args, isDoneIf: 'user name already exists' });
    site.run({ do: 'etcdctl', endpoints: [url], args: ['auth', 'enable'] });
  }
  site.run({ do: 'lock', url });
  if (late !== undefined) site.start(late);
  if (absent !== undefined) expel(site, absent);
  site.check();
}

function grow(site: Site, asLearner: boolean): void {
  if (site.members.length === MEMBERS_MAX) return;
  join(site, site.newMember(), asLearner);
  if (site.chance('the others get the longer list', 25)) restartInTurn(site, true);
}

/** Adds an empty member, which is in the record already. */
function join(site: Site, member: Member, asLearner = site.chance('as a learner', 50)): void {
  const isByHand = !site.usesExtJoin || site.chance('the tool adds it', 30);
  const add = ['add', member.name, `--peer-urls=${site.peerUrl(member)}`, `--learner=${asLearner}`];
  const isEarly = !site.traits.hasExtJoin && site.chance('it starts before it is added', 15);
  site.configure(member, 'existing');
  if (isEarly) site.start(member, 'joiner');
  if (isByHand) site.changeMember(member, add, 'Peer URLs already exists');
  if (!isEarly) site.start(member, 'joiner');
  if (asLearner && site.chance('the learner restarts', 20)) {
    site.run({ do: 'sleep', seconds: 2 });
    site.stop([member]);
    site.start(member, 'joiner');
  }
  if (asLearner && !site.usesExtJoin)
    site.changeMember(member, ['promote', 'ID'], 'can only promote a learner member');
  site.check();
}

function expel(site: Site, member: Member): void {
  site.changeMember(member, ['remove', 'ID'], 'member not found');
  site.members = site.othersOf(member);
}

function remove(site: Site): void {
  if (site.members.length === 1) return;
  const member = site.pickMember('removed');
  const hasFailed = site.members.length > 2 && site.chance('it has failed', 50);
  if (hasFailed) site.stop([member]);
  if (hasFailed && site.chance('its host is reused at once', 50))
    startUnrelated(site, member.host, true);
  expel(site, member);
  if (!hasFailed) site.stop([member]);
  site.wipe([member]);
  site.check();
}

function replaceDisk(site: Site): void {
  if (site.members.length < 3) return;
  const member = site.pickMember('replaced');
  site.stop([member]);
  site.wipe([member]);
  const hasNewHost = site.chance('on another host', 30);
  if (site.errs('an emptied member is started without being replaced')) {
    site.start(member);
    site.check();
  } else if (site.usesExtJoin && !hasNewHost) {
    site.updateExtJoin(member);
    site.start(member);
    site.check();
  } else {
    expel(site, member);
    if (hasNewHost) member.host = site.takeHost([member.host]);
    site.members.push(member);
    join(site, member);
  }
}

function restartOne(site: Site): void {
  const member = site.pickMember('restarted');
  site.stop([member]);
  site.run({ do: 'sleep', seconds: 2 });
  if (site.chance('the settings move', 30)) member.form = site.pick('new form', FORMS);
  site.start(member);
  site.check();
}

function restartInTurn(site: Site, isConfigured = site.chance('from the template', 50)): void {
  for (const member of site.members) {
    site.stop([member], 'SIGTERM');
    if (isConfigured) site.configure(member, site.pick('state', ['new', 'existing']));
    site.start(member);
    site.check();
  }
}

function restartTogether(site: Site): void {
  site.stop(site.members);
  const first = site.pickMember('first to return');
  site.start(first);
  if (site.chance('the others are slow', 50)) site.run({ do: 'sleep', seconds: 3 });
  for (const member of site.othersOf(first)) site.start(member);
  site.check();
}

function moveOne(site: Site): void {
  const member = site.pickMember('moved');
  const host = site.takeHost();
  site.changeMember(member, ['update', 'ID', `--peer-urls=${site.peerUrl({ host })}`]);
  site.stop([member], 'SIGTERM');
  member.host = host;
  if (site.chance('from the template', 50)) site.configure(member, 'existing');
  site.start(member);
  site.check();
}

function moveAll(site: Site): void {
  const survivor = site.pickMember('survivor');
  const others = site.othersOf(survivor);
  const oldHosts = site.members.map(({ host }) => host);
  const peerUrl = site.peerUrl(survivor);
  site.stop(site.members);
  for (const member of site.members) member.host = site.takeHost(oldHosts);
  site.configure(survivor, 'new');
  force(site, survivor, peerUrl);
  const args = ['member', 'update', 'ID', `--peer-urls=${site.peerUrl(survivor)}`];
  site.run({ do: 'etcdctl', endpoints: [site.clientUrl(survivor)], args, peerUrl });
  site.check();
  site.wipe(others);
  for (const member of others) rejoin(site, member);
}

function recoverQuorum(site: Site): void {
  if (site.members.length === 1) return;
  const survivor = site.pickMember('survivor');
  const lost = site.othersOf(survivor);
  site.stop(lost, 'SIGKILL');
  site.run({ do: 'sleep', seconds: 1 });
  site.stop([survivor]);
  force(site, survivor, site.peerUrl(survivor));
  const hasOldData = site.errs('a lost member returns with its old data');
  if (!hasOldData) site.wipe(lost);
  const count = site.pick('members that return', [0, 1, 1, 2, 2]);
  for (const member of lost.slice(0, count)) rejoin(site, member);
  if (hasOldData) site.wipe(lost.slice(count));
}

/** Makes a stopped member the only one. The cluster knows it by `peerUrl`. */
function force(site: Site, survivor: Member, peerUrl: string): void {
  const { settings } = survivor;
  site.members = [survivor];
  site.run({ do: 'keep', survivor: survivor.name });
  survivor.settings = { ...settings, 'force-new-cluster': true };
  site.start(survivor);
  site.check([peerUrl]);
  if (site.errs('force-new-cluster is left on')) return;
  survivor.settings = settings;
  if (!site.manual.restartsSurvivor) return site.editFile(survivor);
  site.stop([survivor], 'SIGTERM');
  site.start(survivor);
  site.check([peerUrl]);
}

function rejoin(site: Site, member: Member): void {
  site.members.push(member);
  join(site, member);
}

function backUp(site: Site): void {
  const member = site.pickMember('backed up');
  const file = `backup-${site.backups.length + 1}.db`;
  site.backups.push(file);
  site.run({ do: 'back up', name: member.name, url: site.clientUrl(member), file });
}

function restore(site: Site, size: number): void {
  if (site.backups.length === 0 || site.chance('a fresh backup', 30)) {
    backUp(site);
    site.run({ do: 'sleep', seconds: 1 });
  }
  const backup = site.pick('backup', site.backups);
  const old = site.members;
  site.stop(old);
  resize(site, size);
  site.run({ do: 'keep', backup });
  const isMissed = (member: Member) =>
    size > 1 && member === old[1] && site.errs('the restore misses a host');
  const restored = site.members.filter((member) => !isMissed(member));
  // Pigsty's token is the name of its cluster, and so never changes.
  const keepsToken = restored.length === size && site.chance('the same token', 25);
  const token = keepsToken ? site.token : site.newToken();
  const omitsWalDir = site.traits.hasWalDir && site.errs('the restore omits wal-dir');
  const omitsList = site.errs('the restore omits the member list');
  site.wipe(old.filter((member) => !site.members.includes(member)));
  for (const member of restored) {
    const { name } = member;
    site.run({ do: 'wipe', paths: [omitsWalDir ? `${name}/data` : name] });
    const identity = [
      `--name=${name}`,
      `--initial-cluster=${site.list}`,
      `--initial-advertise-peer-urls=${site.peerUrl(member)}`,
    ];
    const args = ['snapshot', 'restore', `../${backup}`, '--data-dir=data'];
    if (site.traits.hasWalDir && !omitsWalDir) args.push('--wal-dir=wal');
    args.push(`--initial-cluster-token=${token}`, ...(omitsList ? [] : identity));
    site.run({ do: 'etcdutl', name, args });
  }
  const keepsSettings = site.chance('the usual settings', 70);
  for (const member of site.members) {
    if (!keepsSettings || !old.includes(member)) site.configure(member, 'new');
    // Only `initial-cluster` has names, by which a member tells a former peer from an unrelated etcd.
    if (!`${member.settings['initial-cluster']}`.includes(',')) site.updateExtJoin(member);
    site.start(member);
  }
  site.check();
}

/** Drops members from the record, or adds new ones. */
function resize(site: Site, size: number): void {
  while (site.members.length > size) site.members = site.othersOf(site.pickMember('dropped'));
  site.members = [...site.members];
  while (site.members.length < size) site.newMember();
}

function rebuild(site: Site): void {
  site.stop(site.members);
  site.wipe(site.members);
  site.run({ do: 'keep' });
  if (site.chance('a new token', 40)) site.token = site.newToken();
  if (site.chance('another size', 40)) resize(site, site.pick('size', [1, 3]));
  // The inventory may still have a host that is down, or that runs something else by now.
  const [host] = [...site.reused, ...site.freed];
  const mayBeStale = host !== undefined && site.members.length > 1 && !site.traits.hasExtJoin;
  const isStale = mayBeStale && site.chance('the inventory is stale', 50);
  startNewCluster(site, isStale ? site.newMember(host) : undefined);
}

function reuseHost(site: Site): void {
  const [host] = site.ranked('reused', site.freed);
  if (host === undefined) return;
  startUnrelated(site, host, site.chance('its own token', 50));
  site.check();
}

/** An etcd that the cluster still dials needs a token of its own, or it may have the cluster's ID. */
function startUnrelated(site: Site, host: number, hasOwnToken: boolean): void {
  site.reused.add(host);
  const name = site.pick('its name', ['default', 'scratch']);
  const settings = {
    'initial-cluster': `${name}=${site.peerUrl({ host })}`,
    ...(hasOwnToken && { 'initial-cluster-token': 'another-lab' }),
  };
  site.start({ name, host, form: 'flags', settings }, 'unrelated', `other${host}`);
  site.run({ do: 'sleep', seconds: 6 });
}
