// Generated from proto/ by scripts/gen-codec.mjs; do not edit.

import type { EnumSchema, MessageSchema } from '../schema.ts';

export const enumSchemas: { readonly [name: string]: EnumSchema } = {
  'authpb.Permission.Type': {"READ":0,"WRITE":1,"READWRITE":2},
  'etcdserverpb.AlarmType': {"NONE":0,"NOSPACE":1,"CORRUPT":2},
  'etcdserverpb.RangeRequest.SortOrder': {"NONE":0,"ASCEND":1,"DESCEND":2},
  'etcdserverpb.RangeRequest.SortTarget': {"KEY":0,"VERSION":1,"CREATE":2,"MOD":3,"VALUE":4},
  'etcdserverpb.Compare.CompareResult': {"EQUAL":0,"GREATER":1,"LESS":2,"NOT_EQUAL":3},
  'etcdserverpb.Compare.CompareTarget': {"VERSION":0,"CREATE":1,"MOD":2,"VALUE":3,"LEASE":4},
  'etcdserverpb.WatchCreateRequest.FilterType': {"NOPUT":0,"NODELETE":1},
  'etcdserverpb.AlarmRequest.AlarmAction': {"GET":0,"ACTIVATE":1,"DEACTIVATE":2},
  'etcdserverpb.DowngradeRequest.DowngradeAction': {"VALIDATE":0,"ENABLE":1,"CANCEL":2},
  'grpc.health.v1.HealthCheckResponse.ServingStatus': {"UNKNOWN":0,"SERVING":1,"NOT_SERVING":2,"SERVICE_UNKNOWN":3},
  'mvccpb.Event.EventType': {"PUT":0,"DELETE":1},
};

export const messageSchemas: { readonly [name: string]: MessageSchema } = {
  'authpb.UserAddOptions': [
    {"number":1,"name":"no_password","json":"noPassword","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'authpb.User': [
    {"number":1,"name":"name","json":"name","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"password","json":"password","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"roles","json":"roles","kind":"string","type":"","repeated":true,"oneof":"","audited":false},
    {"number":4,"name":"options","json":"options","kind":"message","type":"authpb.UserAddOptions","repeated":false,"oneof":"","audited":false},
  ],
  'authpb.Permission': [
    {"number":1,"name":"permType","json":"permType","kind":"enum","type":"authpb.Permission.Type","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":3,"name":"range_end","json":"rangeEnd","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'authpb.Role': [
    {"number":1,"name":"name","json":"name","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"keyPermission","json":"keyPermission","kind":"message","type":"authpb.Permission","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.RequestHeader': [
    {"number":1,"name":"ID","json":"ID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"username","json":"username","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"auth_revision","json":"authRevision","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.InternalRaftRequest': [
    {"number":1,"name":"ID","json":"ID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"range","json":"range","kind":"message","type":"etcdserverpb.RangeRequest","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"put","json":"put","kind":"message","type":"etcdserverpb.PutRequest","repeated":false,"oneof":"","audited":false},
    {"number":5,"name":"delete_range","json":"deleteRange","kind":"message","type":"etcdserverpb.DeleteRangeRequest","repeated":false,"oneof":"","audited":false},
    {"number":6,"name":"txn","json":"txn","kind":"message","type":"etcdserverpb.TxnRequest","repeated":false,"oneof":"","audited":false},
    {"number":7,"name":"compaction","json":"compaction","kind":"message","type":"etcdserverpb.CompactionRequest","repeated":false,"oneof":"","audited":false},
    {"number":8,"name":"lease_grant","json":"leaseGrant","kind":"message","type":"etcdserverpb.LeaseGrantRequest","repeated":false,"oneof":"","audited":false},
    {"number":9,"name":"lease_revoke","json":"leaseRevoke","kind":"message","type":"etcdserverpb.LeaseRevokeRequest","repeated":false,"oneof":"","audited":false},
    {"number":10,"name":"alarm","json":"alarm","kind":"message","type":"etcdserverpb.AlarmRequest","repeated":false,"oneof":"","audited":false},
    {"number":11,"name":"lease_checkpoint","json":"leaseCheckpoint","kind":"message","type":"etcdserverpb.LeaseCheckpointRequest","repeated":false,"oneof":"","audited":false},
    {"number":100,"name":"header","json":"header","kind":"message","type":"etcdserverpb.RequestHeader","repeated":false,"oneof":"","audited":false},
    {"number":1000,"name":"auth_enable","json":"authEnable","kind":"message","type":"etcdserverpb.AuthEnableRequest","repeated":false,"oneof":"","audited":false},
    {"number":1011,"name":"auth_disable","json":"authDisable","kind":"message","type":"etcdserverpb.AuthDisableRequest","repeated":false,"oneof":"","audited":false},
    {"number":1012,"name":"authenticate","json":"authenticate","kind":"message","type":"etcdserverpb.InternalAuthenticateRequest","repeated":false,"oneof":"","audited":false},
    {"number":1013,"name":"auth_status","json":"authStatus","kind":"message","type":"etcdserverpb.AuthStatusRequest","repeated":false,"oneof":"","audited":false},
    {"number":1100,"name":"auth_user_add","json":"authUserAdd","kind":"message","type":"etcdserverpb.AuthUserAddRequest","repeated":false,"oneof":"","audited":false},
    {"number":1101,"name":"auth_user_delete","json":"authUserDelete","kind":"message","type":"etcdserverpb.AuthUserDeleteRequest","repeated":false,"oneof":"","audited":false},
    {"number":1102,"name":"auth_user_get","json":"authUserGet","kind":"message","type":"etcdserverpb.AuthUserGetRequest","repeated":false,"oneof":"","audited":false},
    {"number":1103,"name":"auth_user_change_password","json":"authUserChangePassword","kind":"message","type":"etcdserverpb.AuthUserChangePasswordRequest","repeated":false,"oneof":"","audited":false},
    {"number":1104,"name":"auth_user_grant_role","json":"authUserGrantRole","kind":"message","type":"etcdserverpb.AuthUserGrantRoleRequest","repeated":false,"oneof":"","audited":false},
    {"number":1105,"name":"auth_user_revoke_role","json":"authUserRevokeRole","kind":"message","type":"etcdserverpb.AuthUserRevokeRoleRequest","repeated":false,"oneof":"","audited":false},
    {"number":1106,"name":"auth_user_list","json":"authUserList","kind":"message","type":"etcdserverpb.AuthUserListRequest","repeated":false,"oneof":"","audited":false},
    {"number":1107,"name":"auth_role_list","json":"authRoleList","kind":"message","type":"etcdserverpb.AuthRoleListRequest","repeated":false,"oneof":"","audited":false},
    {"number":1200,"name":"auth_role_add","json":"authRoleAdd","kind":"message","type":"etcdserverpb.AuthRoleAddRequest","repeated":false,"oneof":"","audited":false},
    {"number":1201,"name":"auth_role_delete","json":"authRoleDelete","kind":"message","type":"etcdserverpb.AuthRoleDeleteRequest","repeated":false,"oneof":"","audited":false},
    {"number":1202,"name":"auth_role_get","json":"authRoleGet","kind":"message","type":"etcdserverpb.AuthRoleGetRequest","repeated":false,"oneof":"","audited":false},
    {"number":1203,"name":"auth_role_grant_permission","json":"authRoleGrantPermission","kind":"message","type":"etcdserverpb.AuthRoleGrantPermissionRequest","repeated":false,"oneof":"","audited":false},
    {"number":1204,"name":"auth_role_revoke_permission","json":"authRoleRevokePermission","kind":"message","type":"etcdserverpb.AuthRoleRevokePermissionRequest","repeated":false,"oneof":"","audited":false},
    {"number":1300,"name":"cluster_version_set","json":"clusterVersionSet","kind":"message","type":"membershippb.ClusterVersionSetRequest","repeated":false,"oneof":"","audited":false},
    {"number":1301,"name":"cluster_member_attr_set","json":"clusterMemberAttrSet","kind":"message","type":"membershippb.ClusterMemberAttrSetRequest","repeated":false,"oneof":"","audited":false},
    {"number":1302,"name":"downgrade_info_set","json":"downgradeInfoSet","kind":"message","type":"membershippb.DowngradeInfoSetRequest","repeated":false,"oneof":"","audited":false},
    {"number":9900,"name":"downgrade_version_test","json":"downgradeVersionTest","kind":"message","type":"etcdserverpb.DowngradeVersionTestRequest","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.EmptyResponse': [
  ],
  'etcdserverpb.InternalAuthenticateRequest': [
    {"number":1,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"password","json":"password","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"simple_token","json":"simpleToken","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.ResponseHeader': [
    {"number":1,"name":"cluster_id","json":"clusterId","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"member_id","json":"memberId","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"revision","json":"revision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"raft_term","json":"raftTerm","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.RangeRequest': [
    {"number":1,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"range_end","json":"rangeEnd","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":3,"name":"limit","json":"limit","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"revision","json":"revision","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":5,"name":"sort_order","json":"sortOrder","kind":"enum","type":"etcdserverpb.RangeRequest.SortOrder","repeated":false,"oneof":"","audited":false},
    {"number":6,"name":"sort_target","json":"sortTarget","kind":"enum","type":"etcdserverpb.RangeRequest.SortTarget","repeated":false,"oneof":"","audited":false},
    {"number":7,"name":"serializable","json":"serializable","kind":"bool","type":"","repeated":false,"oneof":"","audited":true},
    {"number":8,"name":"keys_only","json":"keysOnly","kind":"bool","type":"","repeated":false,"oneof":"","audited":true},
    {"number":9,"name":"count_only","json":"countOnly","kind":"bool","type":"","repeated":false,"oneof":"","audited":true},
    {"number":10,"name":"min_mod_revision","json":"minModRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":11,"name":"max_mod_revision","json":"maxModRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":12,"name":"min_create_revision","json":"minCreateRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":13,"name":"max_create_revision","json":"maxCreateRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.RangeResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"kvs","json":"kvs","kind":"message","type":"mvccpb.KeyValue","repeated":true,"oneof":"","audited":false},
    {"number":3,"name":"more","json":"more","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"count","json":"count","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.PutRequest': [
    {"number":1,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"value","json":"value","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"lease","json":"lease","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":4,"name":"prev_kv","json":"prevKv","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":5,"name":"ignore_value","json":"ignoreValue","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":6,"name":"ignore_lease","json":"ignoreLease","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.PutResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"prev_kv","json":"prevKv","kind":"message","type":"mvccpb.KeyValue","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.DeleteRangeRequest': [
    {"number":1,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"range_end","json":"rangeEnd","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":3,"name":"prev_kv","json":"prevKv","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.DeleteRangeResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"deleted","json":"deleted","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"prev_kvs","json":"prevKvs","kind":"message","type":"mvccpb.KeyValue","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.RequestOp': [
    {"number":1,"name":"request_range","json":"requestRange","kind":"message","type":"etcdserverpb.RangeRequest","repeated":false,"oneof":"request","audited":true},
    {"number":2,"name":"request_put","json":"requestPut","kind":"message","type":"etcdserverpb.PutRequest","repeated":false,"oneof":"request","audited":true},
    {"number":3,"name":"request_delete_range","json":"requestDeleteRange","kind":"message","type":"etcdserverpb.DeleteRangeRequest","repeated":false,"oneof":"request","audited":true},
    {"number":4,"name":"request_txn","json":"requestTxn","kind":"message","type":"etcdserverpb.TxnRequest","repeated":false,"oneof":"request","audited":true},
  ],
  'etcdserverpb.ResponseOp': [
    {"number":1,"name":"response_range","json":"responseRange","kind":"message","type":"etcdserverpb.RangeResponse","repeated":false,"oneof":"response","audited":false},
    {"number":2,"name":"response_put","json":"responsePut","kind":"message","type":"etcdserverpb.PutResponse","repeated":false,"oneof":"response","audited":false},
    {"number":3,"name":"response_delete_range","json":"responseDeleteRange","kind":"message","type":"etcdserverpb.DeleteRangeResponse","repeated":false,"oneof":"response","audited":false},
    {"number":4,"name":"response_txn","json":"responseTxn","kind":"message","type":"etcdserverpb.TxnResponse","repeated":false,"oneof":"response","audited":false},
  ],
  'etcdserverpb.Compare': [
    {"number":1,"name":"result","json":"result","kind":"enum","type":"etcdserverpb.Compare.CompareResult","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"target","json":"target","kind":"enum","type":"etcdserverpb.Compare.CompareTarget","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":4,"name":"version","json":"version","kind":"int64","type":"","repeated":false,"oneof":"target_union","audited":true},
    {"number":5,"name":"create_revision","json":"createRevision","kind":"int64","type":"","repeated":false,"oneof":"target_union","audited":false},
    {"number":6,"name":"mod_revision","json":"modRevision","kind":"int64","type":"","repeated":false,"oneof":"target_union","audited":false},
    {"number":7,"name":"value","json":"value","kind":"bytes","type":"","repeated":false,"oneof":"target_union","audited":false},
    {"number":8,"name":"lease","json":"lease","kind":"int64","type":"","repeated":false,"oneof":"target_union","audited":true},
    {"number":64,"name":"range_end","json":"rangeEnd","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.TxnRequest': [
    {"number":1,"name":"compare","json":"compare","kind":"message","type":"etcdserverpb.Compare","repeated":true,"oneof":"","audited":true},
    {"number":2,"name":"success","json":"success","kind":"message","type":"etcdserverpb.RequestOp","repeated":true,"oneof":"","audited":true},
    {"number":3,"name":"failure","json":"failure","kind":"message","type":"etcdserverpb.RequestOp","repeated":true,"oneof":"","audited":true},
  ],
  'etcdserverpb.TxnResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"succeeded","json":"succeeded","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"responses","json":"responses","kind":"message","type":"etcdserverpb.ResponseOp","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.CompactionRequest': [
    {"number":1,"name":"revision","json":"revision","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"physical","json":"physical","kind":"bool","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.CompactionResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.HashRequest': [
  ],
  'etcdserverpb.HashKVRequest': [
    {"number":1,"name":"revision","json":"revision","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.HashKVResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"hash","json":"hash","kind":"uint32","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"compact_revision","json":"compactRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"hash_revision","json":"hashRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.HashResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"hash","json":"hash","kind":"uint32","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.SnapshotRequest': [
  ],
  'etcdserverpb.SnapshotResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"remaining_bytes","json":"remainingBytes","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"blob","json":"blob","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"version","json":"version","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.WatchRequest': [
    {"number":1,"name":"create_request","json":"createRequest","kind":"message","type":"etcdserverpb.WatchCreateRequest","repeated":false,"oneof":"request_union","audited":true},
    {"number":2,"name":"cancel_request","json":"cancelRequest","kind":"message","type":"etcdserverpb.WatchCancelRequest","repeated":false,"oneof":"request_union","audited":true},
    {"number":3,"name":"progress_request","json":"progressRequest","kind":"message","type":"etcdserverpb.WatchProgressRequest","repeated":false,"oneof":"request_union","audited":true},
  ],
  'etcdserverpb.WatchCreateRequest': [
    {"number":1,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"range_end","json":"rangeEnd","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":3,"name":"start_revision","json":"startRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":4,"name":"progress_notify","json":"progressNotify","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":5,"name":"filters","json":"filters","kind":"enum","type":"etcdserverpb.WatchCreateRequest.FilterType","repeated":true,"oneof":"","audited":false},
    {"number":6,"name":"prev_kv","json":"prevKv","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":7,"name":"watch_id","json":"watchId","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":8,"name":"fragment","json":"fragment","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.WatchCancelRequest': [
    {"number":1,"name":"watch_id","json":"watchId","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.WatchProgressRequest': [
  ],
  'etcdserverpb.WatchResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"watch_id","json":"watchId","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"created","json":"created","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"canceled","json":"canceled","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":5,"name":"compact_revision","json":"compactRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":6,"name":"cancel_reason","json":"cancelReason","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
    {"number":7,"name":"fragment","json":"fragment","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":11,"name":"events","json":"events","kind":"message","type":"mvccpb.Event","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.LeaseGrantRequest': [
    {"number":1,"name":"TTL","json":"TTL","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"ID","json":"ID","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.LeaseGrantResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"ID","json":"ID","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"TTL","json":"TTL","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"error","json":"error","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.LeaseRevokeRequest': [
    {"number":1,"name":"ID","json":"ID","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.LeaseRevokeResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.LeaseCheckpoint': [
    {"number":1,"name":"ID","json":"ID","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"remaining_TTL","json":"remainingTTL","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.LeaseCheckpointRequest': [
    {"number":1,"name":"checkpoints","json":"checkpoints","kind":"message","type":"etcdserverpb.LeaseCheckpoint","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.LeaseCheckpointResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.LeaseKeepAliveRequest': [
    {"number":1,"name":"ID","json":"ID","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.LeaseKeepAliveResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"ID","json":"ID","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"TTL","json":"TTL","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.LeaseTimeToLiveRequest': [
    {"number":1,"name":"ID","json":"ID","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"keys","json":"keys","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.LeaseTimeToLiveResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"ID","json":"ID","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"TTL","json":"TTL","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"grantedTTL","json":"grantedTTL","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":5,"name":"keys","json":"keys","kind":"bytes","type":"","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.LeaseLeasesRequest': [
  ],
  'etcdserverpb.LeaseStatus': [
    {"number":1,"name":"ID","json":"ID","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.LeaseLeasesResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"leases","json":"leases","kind":"message","type":"etcdserverpb.LeaseStatus","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.Member': [
    {"number":1,"name":"ID","json":"ID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"peerURLs","json":"peerURLs","kind":"string","type":"","repeated":true,"oneof":"","audited":false},
    {"number":4,"name":"clientURLs","json":"clientURLs","kind":"string","type":"","repeated":true,"oneof":"","audited":false},
    {"number":5,"name":"isLearner","json":"isLearner","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.MemberAddRequest': [
    {"number":1,"name":"peerURLs","json":"peerURLs","kind":"string","type":"","repeated":true,"oneof":"","audited":true},
    {"number":2,"name":"isLearner","json":"isLearner","kind":"bool","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.MemberAddResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"member","json":"member","kind":"message","type":"etcdserverpb.Member","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"members","json":"members","kind":"message","type":"etcdserverpb.Member","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.MemberRemoveRequest': [
    {"number":1,"name":"ID","json":"ID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.MemberRemoveResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"members","json":"members","kind":"message","type":"etcdserverpb.Member","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.MemberUpdateRequest': [
    {"number":1,"name":"ID","json":"ID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"peerURLs","json":"peerURLs","kind":"string","type":"","repeated":true,"oneof":"","audited":true},
  ],
  'etcdserverpb.MemberUpdateResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"members","json":"members","kind":"message","type":"etcdserverpb.Member","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.MemberListRequest': [
    {"number":1,"name":"linearizable","json":"linearizable","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.MemberListResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"members","json":"members","kind":"message","type":"etcdserverpb.Member","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.MemberPromoteRequest': [
    {"number":1,"name":"ID","json":"ID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.MemberPromoteResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"members","json":"members","kind":"message","type":"etcdserverpb.Member","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.DefragmentRequest': [
  ],
  'etcdserverpb.DefragmentResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.MoveLeaderRequest': [
    {"number":1,"name":"targetID","json":"targetID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.MoveLeaderResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AlarmRequest': [
    {"number":1,"name":"action","json":"action","kind":"enum","type":"etcdserverpb.AlarmRequest.AlarmAction","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"memberID","json":"memberID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":3,"name":"alarm","json":"alarm","kind":"enum","type":"etcdserverpb.AlarmType","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.AlarmMember': [
    {"number":1,"name":"memberID","json":"memberID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"alarm","json":"alarm","kind":"enum","type":"etcdserverpb.AlarmType","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AlarmResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"alarms","json":"alarms","kind":"message","type":"etcdserverpb.AlarmMember","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.DowngradeRequest': [
    {"number":1,"name":"action","json":"action","kind":"enum","type":"etcdserverpb.DowngradeRequest.DowngradeAction","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"version","json":"version","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.DowngradeResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"version","json":"version","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.DowngradeVersionTestRequest': [
    {"number":1,"name":"ver","json":"ver","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.StatusRequest': [
  ],
  'etcdserverpb.StatusResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"version","json":"version","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"dbSize","json":"dbSize","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"leader","json":"leader","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":5,"name":"raftIndex","json":"raftIndex","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":6,"name":"raftTerm","json":"raftTerm","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":7,"name":"raftAppliedIndex","json":"raftAppliedIndex","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":8,"name":"errors","json":"errors","kind":"string","type":"","repeated":true,"oneof":"","audited":false},
    {"number":9,"name":"dbSizeInUse","json":"dbSizeInUse","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":10,"name":"isLearner","json":"isLearner","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":11,"name":"storageVersion","json":"storageVersion","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
    {"number":12,"name":"dbSizeQuota","json":"dbSizeQuota","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":13,"name":"downgradeInfo","json":"downgradeInfo","kind":"message","type":"etcdserverpb.DowngradeInfo","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.DowngradeInfo': [
    {"number":1,"name":"enabled","json":"enabled","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"targetVersion","json":"targetVersion","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthEnableRequest': [
  ],
  'etcdserverpb.AuthDisableRequest': [
  ],
  'etcdserverpb.AuthStatusRequest': [
  ],
  'etcdserverpb.AuthenticateRequest': [
    {"number":1,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"password","json":"password","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthUserAddRequest': [
    {"number":1,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"password","json":"password","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"options","json":"options","kind":"message","type":"authpb.UserAddOptions","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"hashedPassword","json":"hashedPassword","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthUserGetRequest': [
    {"number":1,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.AuthUserDeleteRequest': [
    {"number":1,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.AuthUserChangePasswordRequest': [
    {"number":1,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"password","json":"password","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"hashedPassword","json":"hashedPassword","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthUserGrantRoleRequest': [
    {"number":1,"name":"user","json":"user","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"role","json":"role","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.AuthUserRevokeRoleRequest': [
    {"number":1,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"role","json":"role","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.AuthRoleAddRequest': [
    {"number":1,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.AuthRoleGetRequest': [
    {"number":1,"name":"role","json":"role","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.AuthUserListRequest': [
  ],
  'etcdserverpb.AuthRoleListRequest': [
  ],
  'etcdserverpb.AuthRoleDeleteRequest': [
    {"number":1,"name":"role","json":"role","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.AuthRoleGrantPermissionRequest': [
    {"number":1,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"perm","json":"perm","kind":"message","type":"authpb.Permission","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.AuthRoleRevokePermissionRequest': [
    {"number":1,"name":"role","json":"role","kind":"string","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":3,"name":"range_end","json":"rangeEnd","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'etcdserverpb.AuthEnableResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthDisableResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthStatusResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"enabled","json":"enabled","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"authRevision","json":"authRevision","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthenticateResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"token","json":"token","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthUserAddResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthUserGetResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"roles","json":"roles","kind":"string","type":"","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthUserDeleteResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthUserChangePasswordResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthUserGrantRoleResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthUserRevokeRoleResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthRoleAddResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthRoleGetResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"perm","json":"perm","kind":"message","type":"authpb.Permission","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthRoleListResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"roles","json":"roles","kind":"string","type":"","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthUserListResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"users","json":"users","kind":"string","type":"","repeated":true,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthRoleDeleteResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthRoleGrantPermissionResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.AuthRoleRevokePermissionResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'etcdserverpb.RangeStreamResponse': [
    {"number":1,"name":"range_response","json":"rangeResponse","kind":"message","type":"etcdserverpb.RangeResponse","repeated":false,"oneof":"","audited":false},
  ],
  'extpb.MemberReplaceRequest': [
    {"number":1,"name":"voter_id","json":"voterId","kind":"uint64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"learner_id","json":"learnerId","kind":"uint64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'extpb.KeySizesRequest': [
    {"number":1,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"range_end","json":"rangeEnd","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":3,"name":"revision","json":"revision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"key_revision","json":"keyRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'extpb.KeySize': [
    {"number":1,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"live_bytes","json":"liveBytes","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"history_bytes","json":"historyBytes","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'extpb.KeySizesResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"sizes","json":"sizes","kind":"message","type":"extpb.KeySize","repeated":true,"oneof":"","audited":false},
    {"number":3,"name":"next","json":"next","kind":"message","type":"extpb.KeySizesRequest","repeated":false,"oneof":"","audited":false},
  ],
  'grpc.health.v1.HealthCheckRequest': [
    {"number":1,"name":"service","json":"service","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'grpc.health.v1.HealthCheckResponse': [
    {"number":1,"name":"status","json":"status","kind":"enum","type":"grpc.health.v1.HealthCheckResponse.ServingStatus","repeated":false,"oneof":"","audited":false},
  ],
  'grpc.health.v1.HealthListRequest': [
  ],
  'grpc.health.v1.HealthListResponse': [
    {"number":1,"name":"statuses","json":"statuses","kind":"message","type":"grpc.health.v1.HealthListResponse.Entry","repeated":true,"oneof":"","audited":false},
  ],
  'grpc.health.v1.HealthListResponse.Entry': [
    {"number":1,"name":"key","json":"key","kind":"string","type":"","repeated":false,"oneof":"_key","audited":false},
    {"number":2,"name":"value","json":"value","kind":"message","type":"grpc.health.v1.HealthCheckResponse","repeated":false,"oneof":"","audited":false},
  ],
  'leasepb.Lease': [
    {"number":1,"name":"ID","json":"ID","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"TTL","json":"TTL","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"RemainingTTL","json":"RemainingTTL","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'leasepb.LeaseInternalRequest': [
    {"number":1,"name":"LeaseTimeToLiveRequest","json":"LeaseTimeToLiveRequest","kind":"message","type":"etcdserverpb.LeaseTimeToLiveRequest","repeated":false,"oneof":"","audited":false},
  ],
  'leasepb.LeaseInternalResponse': [
    {"number":1,"name":"LeaseTimeToLiveResponse","json":"LeaseTimeToLiveResponse","kind":"message","type":"etcdserverpb.LeaseTimeToLiveResponse","repeated":false,"oneof":"","audited":false},
  ],
  'membershippb.RaftAttributes': [
    {"number":1,"name":"peer_urls","json":"peerUrls","kind":"string","type":"","repeated":true,"oneof":"","audited":false},
    {"number":2,"name":"is_learner","json":"isLearner","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'membershippb.Attributes': [
    {"number":1,"name":"name","json":"name","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"client_urls","json":"clientUrls","kind":"string","type":"","repeated":true,"oneof":"","audited":false},
  ],
  'membershippb.Member': [
    {"number":1,"name":"ID","json":"ID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"raft_attributes","json":"raftAttributes","kind":"message","type":"membershippb.RaftAttributes","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"member_attributes","json":"memberAttributes","kind":"message","type":"membershippb.Attributes","repeated":false,"oneof":"","audited":false},
  ],
  'membershippb.ClusterVersionSetRequest': [
    {"number":1,"name":"ver","json":"ver","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'membershippb.ClusterMemberAttrSetRequest': [
    {"number":1,"name":"member_ID","json":"memberID","kind":"uint64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"member_attributes","json":"memberAttributes","kind":"message","type":"membershippb.Attributes","repeated":false,"oneof":"","audited":false},
  ],
  'membershippb.DowngradeInfoSetRequest': [
    {"number":1,"name":"enabled","json":"enabled","kind":"bool","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"ver","json":"ver","kind":"string","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'mvccpb.KeyValue': [
    {"number":1,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"create_revision","json":"createRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"mod_revision","json":"modRevision","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"version","json":"version","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":5,"name":"value","json":"value","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
    {"number":6,"name":"lease","json":"lease","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'mvccpb.Event': [
    {"number":1,"name":"type","json":"type","kind":"enum","type":"mvccpb.Event.EventType","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"kv","json":"kv","kind":"message","type":"mvccpb.KeyValue","repeated":false,"oneof":"","audited":false},
    {"number":3,"name":"prev_kv","json":"prevKv","kind":"message","type":"mvccpb.KeyValue","repeated":false,"oneof":"","audited":false},
  ],
  'v3electionpb.CampaignRequest': [
    {"number":1,"name":"name","json":"name","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"lease","json":"lease","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
    {"number":3,"name":"value","json":"value","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'v3electionpb.CampaignResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"leader","json":"leader","kind":"message","type":"v3electionpb.LeaderKey","repeated":false,"oneof":"","audited":false},
  ],
  'v3electionpb.LeaderKey': [
    {"number":1,"name":"name","json":"name","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":3,"name":"rev","json":"rev","kind":"int64","type":"","repeated":false,"oneof":"","audited":false},
    {"number":4,"name":"lease","json":"lease","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'v3electionpb.LeaderRequest': [
    {"number":1,"name":"name","json":"name","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'v3electionpb.LeaderResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"kv","json":"kv","kind":"message","type":"mvccpb.KeyValue","repeated":false,"oneof":"","audited":false},
  ],
  'v3electionpb.ResignRequest': [
    {"number":1,"name":"leader","json":"leader","kind":"message","type":"v3electionpb.LeaderKey","repeated":false,"oneof":"","audited":true},
  ],
  'v3electionpb.ResignResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'v3electionpb.ProclaimRequest': [
    {"number":1,"name":"leader","json":"leader","kind":"message","type":"v3electionpb.LeaderKey","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"value","json":"value","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'v3electionpb.ProclaimResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
  'v3lockpb.LockRequest': [
    {"number":1,"name":"name","json":"name","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
    {"number":2,"name":"lease","json":"lease","kind":"int64","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'v3lockpb.LockResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
    {"number":2,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":false},
  ],
  'v3lockpb.UnlockRequest': [
    {"number":1,"name":"key","json":"key","kind":"bytes","type":"","repeated":false,"oneof":"","audited":true},
  ],
  'v3lockpb.UnlockResponse': [
    {"number":1,"name":"header","json":"header","kind":"message","type":"etcdserverpb.ResponseHeader","repeated":false,"oneof":"","audited":false},
  ],
};
