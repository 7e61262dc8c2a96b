/**
 * Bounds of what could grow and several parts of a member share, each with its unit. What is a flag
 * of etcd's is one here (`config/flags.ts`). Other limits are constants beside their use.
 */

import { assert } from './assert.ts';
import { withinMemory } from './memory-limit.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

export const limits = {
  /** etcd: committed minus applied beyond which proposals are refused. */
  applyBacklogEntriesMax: 5000,
  /** Bytes of the name of a user or role: bbolt's longest key. */
  authNameBytesMax: 32_768,
  /** Proposals waiting for a leader to take them. */
  proposalsQueuedMax: 20_000,
  /** Bytes of committed entries handed out to apply at once; a turn may end in between. */
  applyBytesMax: 1 * MIB,
  /** Changes of one transaction that are kept for watchers; of more they read from history. */
  txnEventsMax: 20_000,
  /** Milliseconds after which a turn of the replica gives way to sockets and timers. */
  turnMsMax: 3,
  /** Milliseconds of one turn of the event loop for what connections have received. */
  receiveMsPerTurn: 5,
  /** Milliseconds of one turn of the event loop for long reads, scans and hashes, all together. */
  longWorkMsPerTurn: 5,
  /** Bytes of entries in one append message (etcd: maxSizePerMsg). */
  appendBytesMax: 1 * MIB,
  /** Append messages in flight to one follower (etcd: maxInflightMsgs). */
  appendsInflightMax: 512,
  /** Bytes of entries in flight to one follower; the append that crosses it is still sent. */
  appendsInflightBytesMax: withinMemory(64 * MIB, 1 / 32),
  /** Bytes of proposals a leader keeps uncommitted before it refuses more. */
  uncommittedBytesMax: withinMemory(256 * MIB, 1 / 16),
  /** Bytes of entries kept in memory for members that lag; beyond it they get the state instead. */
  raftLogBytesMax: withinMemory(256 * MIB, 1 / 16),
  /** The same while a member that was sent a state needs what follows it. */
  raftLogBytesAwaitedMax: withinMemory(1024 * MIB, 1 / 8),
  /** The same for a member without others, who might lag. */
  raftLogBytesAloneMax: 1 * MIB,
  /** etcd: entries beyond those to keep that are let go of at once. */
  raftLogStepEntries: 100,
  /** Terms and indexes that other members may name; beyond it nobody can have counted. */
  raftNumberMax: 2 ** 52,
  /** Linearizable reads that wait for a quorum on the leader; beyond it they are dropped. */
  readsPendingMax: 10_000,
  /** etcd: bytes of gRPC overhead allowed beyond --max-request-bytes. */
  grpcOverheadBytes: 512 * KIB,
  /** Staged rows that trigger a flush (etcd: backend batch limit). More flushes cost throughput. */
  stagedRowsFlush: 10_000,
  /** Staged bytes that trigger a flush: to sync many takes long, and the log's syncs wait. */
  stagedBytesFlush: 4 * MIB,
  /** Staged bytes beyond which proposals are refused until a flush has caught up. */
  stagedBytesMax: withinMemory(256 * MIB, 1 / 16),
  /** Rows of one read that enter a full cache of rows; more would push out what others need. */
  rowsCachedPerReadMax: 20_000,
  /** LevelDB's cache of blocks; the rows above it have a cache of their own. */
  engineBlockCacheBytes: withinMemory(8 * MIB, 1 / 64),
  /**
   * LevelDB's write buffer, of which there may be two. Each that is full becomes a table that
   * spans all rows and is merged with many: fewer cost less. After a crash it is read again.
   */
  engineWriteBufferBytes: withinMemory(8 * MIB, 1 / 64),
  /** Bytes of a row's value from which on it lies in a file beside LevelDB's tables. */
  largeValueBytesMin: 1 * KIB,
  /**
   * Milliseconds between flushes when little is staged. etcd's backend commits ten times as often;
   * what is staged is in the log as well, whose syncs wait for those of a flush.
   */
  flushIntervalMs: 1000,
  /** The same while a copy of the index is written, which takes a flush for each of its pieces. */
  checkpointIntervalMs: 300,
  /** Bytes of one WAL segment (etcd: SegmentSizeBytes). */
  walSegmentBytes: 64_000_000,
  /** Bytes of zeros written ahead of the WAL's head in one go, so that appends find space. */
  walReserveBytes: 1 * MIB,
  /** Bytes of log after which it is marked, however few entries they are: a start reads them. */
  walUnmarkedBytesMax: withinMemory(256 * MIB, 1 / 16),
  /** The same for a member without others: they would need what is before the mark. */
  walUnmarkedBytesAloneMax: withinMemory(32 * MIB, 1 / 16),
  /** Bytes of entries after which a WAL append ends and the next one begins. */
  walPartBytes: 6 * MIB,
  /** Bytes of a WAL append's buffer kept for the next one. */
  walBufferBytesKept: 16 * MIB,
  /** Largest WAL append, bytes, that may be synced in the event loop instead of the thread pool. */
  walLoopSyncBytesMax: 64 * KIB,
  /** Milliseconds that a sync may take on average for the event loop to be held up by one. */
  walLoopSyncMsMax: 0.5,
  /** Largest lease TTL, seconds. */
  leaseTtlSecondsMax: 9_000_000_000,
  /** Leases from which on a promotion spreads their expiries (etcd: the revoke rate). */
  leasesSpreadMin: 1000,
  /** Leases that expire per second after a promotion has spread them. */
  leaseSpreadPerSecond: 750,
  /** Expiry revocations in flight. */
  leaseRevokesInflightMax: 16,
  /** etcd: leases whose remaining time one entry of the log tells. */
  leaseCheckpointsPerEntryMax: 1000,
  /** Bytes buffered for one watch stream before its watchers fall to catching up. */
  watchBytesBufferedMax: 4 * MIB,
  /** Distinct revisions in one catch-up response. */
  watchCatchUpRevisionsMax: 1000,
  /** Bytes of history after which one catch-up read stops at the next revision. */
  watchCatchUpBytesMax: 4 * MIB,
  /** Milliseconds for which watchers are served before other work runs. */
  watchTurnMs: 10,
  /** Changes of one revision beyond which all watchers catch up with it. */
  watchEventsAtOnceMax: 5000,
  /** Bytes of events that are delivered together, less the last change. */
  watchGatheredBytesMax: 64 * KIB,
  /** Bytes of recent events kept for watchers that lag a little. */
  watchRecentBytesMax: withinMemory(8 * MIB, 1 / 64),
  /** Bytes of answers buffered for one stream before its producer waits. */
  streamBufferedBytesMax: 4 * MIB,
  /** Keep-alive requests of one stream waiting for their answer. */
  keepAlivesQueuedMax: 10_000,
  /** Requests of one watch stream that wait until it is known who asks. */
  watchRequestsHeldMax: 1000,
  /** Watches on one stream. */
  watchesPerStreamMax: 100_000,
  /** Keys visited in one step of long work. */
  stepKeysMax: 500,
  /** Bytes read in one step of long work, beyond which it takes no further key. */
  stepBytesMax: 256 * KIB,
  /** Hashes of the last compactions kept for HashKV (etcd: hashStorageMaxSize). */
  compactionHashesMax: 10,
  /** Rows read from the engine in one step of a long scan. */
  scanPageRowsMax: 2000,
  /** Snapshots sent to clients at once. */
  snapshotsMax: 4,
  /** Hashes over the whole database asked for at once; each reads all of it. */
  hashesMax: 16,
  /** etcd: whole states on their way to other members at once. */
  statesSentMax: 16,
  /** Messages from other members waiting for the next turn; Raft survives the loss of more. */
  messagesQueuedMax: 10_000,
  /** etcd: messages waiting for one stream to another member. */
  peerStreamQueueMax: 4096,
  /** Bytes of messages waiting for one stream; the one that crosses it is still taken. */
  peerStreamQueueBytesMax: withinMemory(128 * MIB, 1 / 16),
  /** Bytes that one write to a stream aims at. */
  peerWriteBytes: 256 * KIB,
  /** Bytes in the socket of a stream beyond which messages wait in their queue. */
  peerSocketBytesMax: 1 * MIB,
  /** etcd: messages waiting to be posted to one member, and posts under way. */
  peerPipelineQueueMax: 64,
  peerPipelinePostsMax: 4,
  /** Bytes of messages waiting to be posted; the one that crosses it is still taken. */
  peerPipelineQueueBytesMax: 64 * MIB,
  /** etcd: bytes of one frame of a stream from another member. */
  peerFrameBytesMax: 512 * MIB,
  /** Entries in one frame of a stream. */
  peerFrameEntriesMax: 1_000_000,
  /** Bytes of one message that another member posts. */
  peerPostBytesMax: 64 * MIB,
  /** Bytes of what other members post that have not been used, of all connections. */
  peerPostsBytesMax: withinMemory(512 * MIB, 1 / 8),
  /** etcd: bytes of the message before a state. */
  peerSnapshotMessageBytesMax: 64 * MIB,
  /** Bytes per second of one state on its way to another member. */
  peerSnapshotBytesPerSecondMax: 256 * MIB,
  /** Milliseconds for which another member may take nothing of a state. */
  peerSnapshotStallMsMax: 30_000,
  /** etcd: milliseconds until another member says whether it has taken a state. */
  peerSnapshotAnswerMsMax: 300_000,
  /** Bytes of an answer that only says whether, or why not. */
  peerRefusalBytesMax: 64 * KIB,
  /** etcd: bytes of a request about a lease, and of an answer with its keys. */
  peerRequestBytesMax: 64 * KIB,
  peerAnswerBytesMax: 100 * MIB,
  /** Members that write to this one before it has heard that they are. */
  peerRemotesMax: 64,
  /** Bytes of a snapshot that wait for the network before it holds back. */
  snapshotBufferedBytesMax: 1 * MIB,
  /** Bytes of a received state that wait to be synced. */
  stateUnsyncedBytesMax: 16 * MIB,
  /** Bytes read at once from the file of a received state: a multiple of every size of pages. */
  stateBlockBytes: 512 * KIB,
  /** Of these, as long as the file is open. */
  stateBlocksKept: 64,
  /** Members, present and removed, that are read back at start. */
  membersMax: 10_000,
  /** Alarms that are read back at start: two per member. */
  alarmsMax: 20_000,
  /** Nesting of Txn inside Txn; --max-txn-ops bounds it too, this bounds recursion. */
  txnDepthMax: 128,
  /** Bytes of one JSON request body beyond --max-request-bytes (base64 grows by a third). */
  jsonOverheadBytes: 1 * MIB,
  /** Bytes of a message whose JSON text is made at once; that of a longer one comes in pieces. */
  jsonWholeBytesMax: 1 * MIB,
  /** Simple tokens remembered at once, some 200 bytes each; the longest unused make room. */
  simpleTokensMax: 250_000,
  /** Signed tokens whose signature need not be checked again, some 1 KiB each. */
  signedTokensKnownMax: 10_000,
  /** Passwords hashed or compared at once, each on a thread of the pool that syncs the log. */
  passwordsAtOnce: 2,
  /** Passwords that wait for their turn, at some 50 ms each with the default cost. */
  passwordsQueuedMax: 1000,
  /** Characters of a request in the audit log; of a longer one only its size is told. */
  auditRequestBytesMax: 16 * KIB,
  /** MiB of one file of the audit log, and files put aside that are kept. */
  auditFileMibMax: 100,
  auditFilesMax: 20,
  /** Users and addresses whose rates of requests are counted apart. */
  userBudgetsMax: 10_000,
  /** Connections of clients; less where the process may not have so many descriptors. */
  connectionsMax: 20_000,
  /** Connections of other members, on all peer URLs. */
  peerConnectionsMax: 1000,
  /** Descriptors that clients never get: for other members, the log and the database. */
  descriptorsReserved: 2048,
  /** Bytes of requests that have not arrived as a whole, of all clients. */
  incompleteRequestBytesMax: withinMemory(512 * MIB, 1 / 8),
  /** Bytes of decompressed requests that are being served, and separately of watched ranges. */
  admittedRequestBytesMax: withinMemory(512 * MIB, 1 / 8),
  /** Milliseconds in which a request that has begun must go on by `memoryStepBytes`, or end. */
  requestIdleMsMax: 60_000,
  /** Bytes by which who holds shared memory must get on, so that it counts as progress. */
  memoryStepBytes: 16 * KIB,
  /** Bytes of answers that wait for their clients, of all connections. */
  waitingAnswerBytesMax: withinMemory(1024 * MIB, 1 / 4),
  /** Milliseconds without progress before which an answer need not make room for others. */
  answerPatienceMs: 5000,
  /** etcd: milliseconds of silence after which the system asks whether a client is there. */
  tcpKeepaliveMs: 30_000,
  /** Connections accepted before the member is ready. */
  connectionsWaitingMax: 10_000,
  /** etcd: milliseconds that a TLS handshake may take. */
  tlsHandshakeMsMax: 10_000,
  /** TLS handshakes under way on the listeners of one side; beyond it the oldest is given up. */
  tlsHandshakesMax: 2000,
  /** Milliseconds for which a member that stops lets requests finish that are under way. */
  closeGraceMs: 1000,
  /** etcd: milliseconds that a client may take to send the head of an HTTP request. */
  httpHeadersTimeoutMs: 300_000,
  /** etcd: milliseconds of silence after which a client that was refused has read why. */
  httpLingerMs: 500,
  /** Requests of one connection that wait for the answer to an earlier one. */
  httpPipelinedMax: 100,
  /** Bytes of an HTTP/1.1 connection that are read before others have their turn. */
  httpPieceBytesMin: 512,
  httpPieceBytesMax: 64 * KIB,
  /** Bytes of the head of an HTTP request. */
  httpHeaderBytesMax: 256 * KIB,
  /** Calls open on one connection, however many --max-concurrent-streams allows. */
  h2StreamsMax: 200_000,
  /** HTTP/2 credit of one stream for request bytes. */
  h2StreamWindowBytes: 1 * MIB,
  /** HTTP/2 credit of a connection for request bytes of all its streams. */
  h2ConnectionWindowBytes: 16 * MIB,
  /** Bytes in a socket beyond which answers wait in their calls. */
  h2SendBufferBytesMax: 1 * MIB,
  /** Bytes in a socket beyond which nothing more is read from its peer. */
  h2UnreadBytesMax: 2 * MIB,
  /** Bytes of one compressed header block. */
  h2HeaderBlockBytesMax: 64 * KIB,
  /** CONTINUATION frames of one header block. */
  h2ContinuationsMax: 16,
  /** Streams reset by a client (or for its faults) and settings changed, at once and per second. */
  h2ResetsBurstMax: 10_000,
  h2ResetsPerSecondMax: 1000,
  /** etcd: milliseconds until an accepted connection must have begun to speak HTTP/2. */
  h2EstablishTimeoutMs: 120_000,
  /** Milliseconds between the first and the last GOAWAY of a graceful end. */
  h2DrainTimeoutMs: 5000,
  /** Milliseconds that a closing connection may take to send its last bytes. */
  h2LingerMs: 1000,
  /** Spans that wait for the collector; more are not exported. */
  tracedSpansMax: 2048,
  /** Requests of one traced stream that have spans of their own at once. */
  tracedWorksMax: 128,
  /** Bytes of request metadata on one call. */
  headerBytesMax: 16 * KIB,
} as const;

assert(
  limits.stagedBytesFlush < limits.stagedBytesMax,
  'a flush starts before proposals are refused',
);
assert(
  limits.appendsInflightBytesMax <= limits.peerStreamQueueBytesMax,
  'the appends in flight to a follower fit into the queue of its stream',
);
assert(limits.appendBytesMax <= limits.stagedBytesFlush, 'one append fits between two flushes');
assert(
  2 * limits.appendsInflightBytesMax <= limits.raftLogBytesMax,
  'the log holds what is in flight to a follower, and what comes meanwhile',
);
