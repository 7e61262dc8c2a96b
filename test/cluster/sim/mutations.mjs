// Planted bugs, which show that the simulation can fail. Each is a patch to the server's source,
// applied while it is bundled and never written to the source files.

/** @typedef {import('./bundle.mjs').Patch} Patch */

/** The last entry but one of each batch becomes an empty one. */
const DROPPED_ENTRY = {
  file: 'src/replica/apply/replay.ts',
  from: 'state.apply(entry)',
  to: `state.apply(entry === entries.at(-2) && entry.type === 'normal'
    ? { ...entry, data: new Uint8Array() } : entry)`,
};

/** @type {Readonly<Record<string, readonly Patch[]>>} */
export const mutations = {
  // Node fires equal timers in the order of their start. Simulated ones jitter, hence the 1 ms.
  'a silent initial member outlasts each attempt to publish': [
    {
      file: 'src/member/publish.ts',
      from: 'await clusterVersion.publishForm()',
      to: `await Promise.race([
        pause(clock, RESPONSE_MS_MAX - 1, replica.stopping).then(() => null),
        clusterVersion.publishForm(),
      ])`,
    },
  ],
  // The HTTP transport, which did this, is not simulated, so the patch does it one layer above.
  'a failed snapshot leaves its receiver inactive': [
    {
      file: 'src/repair/row-exchange.ts',
      from: 'this.#options = options;',
      to: 'this.#options = options; const failed = new Set();',
    },
    {
      file: 'src/repair/row-exchange.ts',
      from: 'peers.sendSnapshot(message, image, signal)',
      to: `peers.sendSnapshot(message, image, signal).then((isSent) => {
        failed[isSent ? 'delete' : 'add'](message.to);
        return isSent;
      })`,
    },
    {
      file: 'src/repair/row-exchange.ts',
      from: '(id) => peers.activeSinceMs(id)',
      to: '(id) => (failed.has(id) ? null : peers.activeSinceMs(id))',
    },
  ],
  'a member replaces damaged values only once it serves': [
    { file: 'src/member/supervisor.ts', from: "state.phase !== 'starting'", to: 'true' },
  ],
  'a proposal that its leader may pass on is proposed again': [
    { file: 'src/replica/proposals.ts', from: 'isBound ? offer : null', to: 'offer' },
  ],
  'a leader appends a proposal of an earlier term': [
    { file: 'src/raft/proposals.ts', from: 'isBound ? core.term : 0', to: '0' },
  ],
  'a leader steps down after any slow sync': [
    {
      file: 'src/raft/timers.ts',
      from: 'if (isSlowerThanFollowers(core))',
      to: 'if (diskStalled(core))',
    },
  ],
  'a candidate gives up while votes are being synced': [
    { file: 'src/raft/core.ts', from: ' - core.electionDiskTicks', to: '' },
    { file: 'src/raft/step.ts', from: ' || core.votes.has(core.id)', to: '' },
  ],
  'a leader with a hung disk stays in office': [
    { file: 'src/raft/core.ts', from: 'HUNG_ELECTIONS = 5', to: 'HUNG_ELECTIONS = Infinity' },
  ],
  'a leader renews leases until its quorum check fails': [
    {
      file: 'src/cluster/leases.ts',
      from: 'if (!replica.renewalWindow.covers(arrivedMs)) {',
      to: 'if (false) {',
    },
  ],
  'a cancelled write is proposed once there is a leader': [
    {
      file: 'src/replica/proposals.ts',
      from: 'if (isAbandoned(offer.caller)) {',
      to: 'if (false) {',
    },
  ],
  'a joint change cuts off the voters that it removes': [
    {
      file: 'src/replica/apply/state-machine.ts',
      from: 'outgoing.includes(id) &&',
      to: 'false &&',
    },
  ],
  'outgoing voters stop before the new ones know that they may': [
    {
      file: 'src/replica/apply/state-machine.ts',
      from: 'if (isJoint(this.confState)) return;',
      to: '',
    },
  ],
  'a restart forgets the addresses of outgoing voters': [
    { file: 'src/replica/leaving-voters.ts', from: 'if (this.#isStored) return', to: 'return' },
  ],
  'votes do not tell that a joint change is committed': [
    { file: 'src/raft/step.ts', from: 'takeCommitHint(core, message);', to: '' },
  ],
  'a repair leaves the mark of the torn append in force': [
    { file: 'src/wal/wal.ts', from: 'await appendEmpty(file, last)', to: 'last.end' },
  ],
  'a shutdown applies a membership change over a snapshot': [
    {
      file: 'src/replica/loop.ts',
      from: 'applier.dropWaitingEntries();\n    if (applier.isInsideEntry)',
      to: 'if (applier.isInsideEntry)',
    },
  ],
  'the revocation of an expired lease is not bound to its term': [
    { file: 'src/replica/replica.ts', from: '{ onlyInTerm: this.term }', to: '{}' },
  ],
  'a failed revocation keeps its slot': [
    {
      file: 'src/replica/lease/lease-keeper.ts',
      from: 'release();\n        lessor.revokeFailed',
      to: 'lessor.revokeFailed',
    },
  ],
  'a renewal leaves the checkpoint in place': [
    { file: 'src/cluster/leases.ts', from: 'if (isCheckpointed) await', to: 'if (false) await' },
  ],
  'the record of an installed snapshot forgets the vote': [
    {
      file: 'src/replica/bootstrap/bootstrap.ts',
      from: 'term === hardState.term ? hardState.vote : null',
      to: 'null',
    },
  ],
  'an old membership change is applied over a snapshot': [
    { file: 'src/replica/loop.ts', from: 'if (raft.snapshotPending)', to: 'if (false)' },
    {
      file: 'src/replica/loop.ts',
      from: 'const { snapshot } = persist;',
      to: `const { snapshot } = persist;
        if (snapshot !== null) this.#parts.applier.dropWaitingEntries();`,
    },
  ],
  'the record of a snapshot has the commit index of later entries': [
    {
      file: 'src/replica/durability.ts',
      from: '{ ...persist.hardState, commit: position.index }',
      to: 'persist.hardState',
    },
  ],
  'the commit index of a snapshot precedes its record': [
    {
      file: 'src/wal/wal.ts',
      from: 'if (hardState !== null) this.#frames.snapshot(metadata);',
      to: '',
    },
  ],
  'a repair never forces a leader change': [
    { file: 'src/replica/snapshot/state-fetch.ts', from: 'this.#changeLeader(active);', to: ';' },
  ],
  'a forced start discards the entries beyond its commit index': [
    {
      file: 'src/replica/bootstrap/force-new-cluster.ts',
      from: "(entry.type !== 'normal' || entry.index > committed) && entryProblem(entry) !== null",
      to: "entry.type === 'normal' && entry.index > committed",
    },
  ],
  'the row of a deleted user or role stays': [
    {
      file: 'src/auth/auth-tables.ts',
      from: 'this.#rows.delete(rowKey(this.#bucket, key))',
      to: '',
    },
  ],
  'the row of a v2 key is not written': [
    {
      file: 'src/v2/store/node-rows.ts',
      from: 'return putNode(this.#rows, node);',
      to: 'return node.children === null ? undefined : putNode(this.#rows, node);',
    },
  ],
  'a vote is not persisted': [
    {
      file: 'src/wal/wal.ts',
      from: 'this.#frames.state(this.#written);\n  }\n\n  #writeAndSync(',
      to: 'this.#frames.state({ ...this.#written, vote: null });\n  }\n\n  #writeAndSync(',
    },
  ],
  "an old term's entry is committed by counting": [
    {
      file: 'src/raft/raft-log.ts',
      from: 'if (index <= this.#commit || !this.matches(index, term)) return false;',
      to: 'if (index <= this.#commit) return false;',
    },
  ],
  'an entry is acknowledged before its sync': [
    { file: 'src/wal/wal.ts', from: 'this.#file.syncNow();', to: '' },
    {
      file: 'src/wal/wal.ts',
      from: 'await this.#file.sync();\n      this.#observe',
      to: 'this.#observe',
    },
  ],
  'a read is served without a quorum': [
    {
      file: 'src/raft/read-index.ts',
      from: 'core.reads.takeConfirmed(core.id, voters, votersOutgoing)',
      to: 'core.reads.takeConfirmed(core.id, [core.id], [])',
    },
    {
      file: 'src/raft/read-index.ts',
      from: 'core.outbox.readsDue = true;',
      to: 'core.outbox.readsDue = true;\n  respondToConfirmedReads(core);',
    },
  ],
  'a read does not wait until the leader knows the commit index': [
    {
      file: 'src/raft/read-index.ts',
      from: 'if (core.log.termAt(core.log.commit) === core.term) addRead',
      to: 'if (core.id !== null) addRead',
    },
  ],
  'a new leader lets leases end that the old one has renewed': [
    {
      file: 'src/lease/lessor.ts',
      from: 'Math.max(startMs + seconds * 1000, earliestMs)',
      to: 'nowMs + extendMs / 4',
    },
  ],
  'a watcher that catches up goes live too early': [
    {
      file: 'src/mvcc/watch-hub.ts',
      from: 'if (watcher.nextRevision > this.#store.revision) this.#goLive(watcher);',
      to: 'if (watcher.nextRevision >= this.#store.revision) this.#goLive(watcher);',
    },
  ],
  'the mark of an older state follows that of a state that was received': [
    {
      file: 'src/replica/durability.ts',
      from: 'await replacement.commit(() => {',
      to: 'const mark = former.position;\n    await replacement.commit(() => {',
    },
    {
      file: 'src/replica/durability.ts',
      from: 'this.#install = null;\n    resolve();',
      to: 'this.#install = null;\n    await wal.saveSnapshot(mark);\n    resolve();',
    },
    { file: 'src/wal/wal.ts', from: "'snapshot marks ascend'", to: "''" },
    { file: 'src/wal/wal.ts', from: 'metadata.index >= this.#snapshotIndex', to: 'true' },
  ],
  'a member votes after losing its WAL': [
    {
      file: 'src/raft/election.ts',
      from: 'canVote && core.recovery === null &&',
      to: 'canVote &&',
    },
  ],
  'an emptied member does not ask whether it has run before': [
    {
      file: 'src/member/components.ts',
      from: 'membersAt: (url, ms) => peerClient.members(url, ms),',
      to: '',
    },
  ],
  'a member does not compare its data': [
    {
      file: 'src/member/incarnation.ts',
      from: 'dataCheck = config.extSkipDataCheck',
      to: 'dataCheck = true',
    },
  ],
  'one of two voters waits for a quorum of the others': [
    {
      file: 'src/replica/data-loss/policy.ts',
      from: 'list !== null && !needsRecovery(list)',
      to: 'false',
    },
  ],
  'an emptied member follows any leader': [
    { file: 'src/raft/step.ts', from: 'if (core.recovery !== null) {', to: 'if (false) {' },
    { file: 'src/raft/follower.ts', from: 'core.recovery === null ? index', to: 'true ? index' },
  ],
  'a read skips the barrier in the KV service': [
    {
      file: 'src/server/services/read-keys.ts',
      from: 'if (isSerializable(request))',
      to: 'if (true)',
    },
  ],
  'RangeStream inverts its barrier': [
    {
      file: 'src/server/services/kv.ts',
      from: 'return readKeys(context, request, caller, read);',
      to: 'return readKeys(context, { ...request, serializable: !request.serializable }, caller, read);',
    },
  ],
  'a rebuild drops an entry': [DROPPED_ENTRY],
  'a rebuild drops an entry, and its result is not checked': [
    DROPPED_ENTRY,
    {
      file: 'src/member/rebuild/staging.ts',
      from: 'check.applied(state)',
      to: 'Promise.resolve()',
    },
  ],
  'a repair installs a stale snapshot': [
    {
      file: 'src/member/rebuild/from-peers.ts',
      from: 'Math.max(1, recovered.snapshot.index, applied)',
      to: '1',
    },
    {
      file: 'src/member/rebuild/from-peers.ts',
      from: 'await catchUp(target, recovered, { ...witnesses, backend })',
      to: 'received',
    },
  ],
  'a sync that has failed counts': [
    {
      file: 'src/wal/wal.ts',
      from: 'this.#file.syncNow();',
      to: 'try {\n        this.#file.syncNow();\n      } catch {}',
    },
    {
      file: 'src/wal/wal.ts',
      from: 'await this.#file.sync();\n      this.#observe',
      to: 'await this.#file.sync().catch(() => {});\n      this.#observe',
    },
  ],
};
