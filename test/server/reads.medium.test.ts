import { describeReads } from './reads.ts';

describeReads(['JSON', 'WebSocket', 'grpc-proxy', 'gateway']);
