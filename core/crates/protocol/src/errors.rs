//! The error registry: every error number that a client or an operator can see.
//!
//! Invariant: the registry is append-only, and a released number never changes its meaning.
//!
//! Ranges: 10xxx general, 11xxx limits, 12xxx cluster, 13xxx writes, 14xxx positions, 15xxx content,
//! 16xxx operations, 17xxx data files and their keys, 18xxx configuration, 19xxx peer links, 40xxx reserved for
//! applications. Zero means success and is never shown. `cargo xtask errors` generates
//! `docs/reference/errors.md` from this file.

use core::fmt;

/// One entry of the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub code: u32,
    pub name: &'static str,
    /// Whether the same call may succeed later without a change by the caller.
    pub temporary: bool,
    /// What went wrong, in one human-readable sentence.
    pub message: &'static str,
    /// What the client or operator should do next.
    pub action: &'static str,
}

macro_rules! registry {
    ($($variant:ident = $code:literal, $name:literal, $temporary:literal, $message:literal, $action:literal;)*) => {
        /// A registry error, encoded on the wire as its number.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u32)]
        pub enum ErrorCode { $(#[doc = $message] $variant = $code,)* }

        /// All errors, in ascending order of their numbers.
        pub const REGISTRY: &[Entry] = &[$(Entry {
            code: $code, name: $name, temporary: $temporary, message: $message, action: $action,
        },)*];

        impl ErrorCode {
            /// The error with this number.
            #[must_use]
            pub fn from_code(code: u32) -> Option<Self> {
                match code { $($code => Some(Self::$variant),)* _ => None }
            }
        }
    };
}

registry! {
    Malformed = 10001, "malformed", false, "the frame is not a valid command", "fix the client; the connection stays open";
    UnknownMethod = 10002, "unknown_method", false, "the method does not exist", "fix the client or use a newer server";
    NotConnected = 10003, "not_connected", false, "the first command must be connect (or login)", "send connect first";
    AlreadyConnected = 10004, "already_connected", false, "this connection has already connected", "continue without a second connect";
    Unauthenticated = 10005, "unauthenticated", false, "the token is not valid", "get a fresh token";
    Forbidden = 10006, "forbidden", false, "the token or the role does not allow this", "ask for the required permission";
    Unsupported = 10007, "unsupported", false, "the method exists but this release does not support it", "ask the operator to configure what the message names, or else to upgrade the server";
    Internal = 10008, "internal", true, "internal server error", "retry with the same key";
    RouteUnknown = 10009, "route_unknown", false, "no HTTP route has this path", "check the path, and the prefix if there is a proxy";
    MethodNotAllowed = 10010, "method_not_allowed", false, "the route does not support this HTTP method", "use a method that the Allow header lists";
    UpgradeRequired = 10011, "upgrade_required", false, "the route needs a WebSocket handshake, with the headers Upgrade and Connection", "use a WebSocket client, and make any proxy forward both headers over HTTP/1.1";
    RequestInvalid = 10012, "request_invalid", false, "the HTTP request has an invalid header, query parameter or body", "correct the part that is named";
    RequestTimeout = 10013, "request_timeout", true, "the HTTP request did not arrive completely in time", "send it again";
    TokenExpired = 10014, "token_expired", false, "the token has expired", "connect with a new token, and send refresh before it expires";
    TokenRevoked = 10015, "token_revoked", false, "the token was issued before a revocation of its user or tenant", "get a new token";
    SigningKeyPending = 10016, "signing_key_pending", true, "the edge does not know the token's signing key, and is fetching the issuer's keys", "retry after retry_after_ms; if it persists, the operator should check the edge's log";
    FrameTooLarge = 11001, "frame_too_large", false, "the frame is larger than the announced limit", "send smaller frames";
    BodyTooLarge = 11002, "body_too_large", false, "the message body is larger than the announced limit", "send a smaller body";
    TooManyInFlight = 11003, "too_many_in_flight", true, "this connection has too many commands in flight", "wait for replies, then retry";
    Overloaded = 11004, "overloaded", true, "the server is overloaded", "retry with the same key after a pause";
    TooManySubscriptions = 11005, "too_many_subscriptions", false, "this connection has reached its subscription limit", "unsubscribe from a room first";
    TooManyRooms = 11006, "too_many_rooms", false, "the shard has reached its room limit", "ask the operator";
    TooManyConnections = 11007, "too_many_connections", true, "the edge has reached its connection limit", "reconnect later or to another edge";
    TooManyPresent = 11008, "too_many_present", true, "the shard has reached its limit of present users", "continue without presence";
    StorageFull = 11009, "storage_full", true, "the shard's storage is full; reads still work", "retry with the same key after a pause, and notify the operator";
    TooManyThreads = 11010, "too_many_threads", false, "the shard has reached its thread limit", "publish without a parent, or ask the operator; if this was a retry, check the history first";
    TooManyErasures = 11011, "too_many_erasures", true, "too many erasures are waiting for a checkpoint", "retry with the same key after a pause";
    TooManyPolicies = 11012, "too_many_policies", false, "the shard has reached its limit of tenants with retention defaults", "reset another tenant's rules to `default`, or set rules per room";
    RateLimited = 11013, "rate_limited", true, "the user, tenant or address has exceeded a rate limit; nothing was done", "retry after retry_after_ms";
    TooManyMembers = 11014, "too_many_members", false, "the shard has reached its limit of room members", "ask the operator to raise it with `tigerchat capacity`";
    TooManyAnnotations = 11015, "too_many_annotations", false, "the shard has reached its limit of edits and reactions", "ask the operator to raise it with `tigerchat capacity`";
    QuotaExceeded = 11016, "quota_exceeded", false, "the tenant or the user has used up their share of rooms, stored bytes or another resource", "free some of the resource that the message names, or ask the operator for a larger quota";
    MessageLimit = 11017, "message_limit", false, "the message has reached its limit of edits, or of reactions by one user", "send a new message, or remove a reaction";
    SlowMode = 11018, "slow_mode", true, "the room is in slow mode, and the user's last message is too recent", "retry after retry_after_ms";
    TooManyRevocations = 11019, "too_many_revocations", false, "the shard has reached its limit of revocations", "ask the operator to raise it with `tigerchat capacity`";
    SignalTooLarge = 11020, "signal_too_large", false, "the body of a signal is larger than 1024 bytes", "send a smaller body, or publish it";
    TooManyBlocks = 11021, "too_many_blocks", false, "the user has blocked 5000 users", "unblock one first";
    TooManyDevices = 11022, "too_many_devices", false, "the user has 10 devices", "remove one first";
    AttachmentTooLarge = 11023, "attachment_too_large", false, "the file is larger than the tenant's limit `attachment_size`", "send a file of at most `limit` bytes";
    NoLeader = 12001, "no_leader", true, "the shard has no reachable primary right now", "retry with the same key";
    OutcomeUnknown = 12002, "outcome_unknown", true, "the command may or may not have been committed", "retry with the same key";
    Behind = 12003, "behind", true, "no reachable replica has caught up with your position", "retry after a pause";
    GoingAway = 12004, "going_away", true, "the edge is shutting down", "reconnect to another edge";
    TooManyEdges = 12005, "too_many_edges", true, "the shard has reached its edge limit and does not serve this edge", "connect to another edge; operators: raise the limit with `tigerchat capacity --edges`";
    UpgradePending = 12006, "upgrade_pending", true, "the shard has not finished the upgrade that this command needs", "retry after a pause; operators: upgrade all replicas, check `tigerchat members`, and free space if the data file is full";
    WrongShard = 12007, "wrong_shard", true, "the room belongs to another shard than the one that the edge chose; nothing was done", "retry after a pause; if it persists, the operator should check that the edge reaches the other nodes";
    TenantUnplaced = 12008, "tenant_unplaced", true, "the tenant has no shards yet", "retry after a pause; if it persists, the operator should run `tigerctl tenant create`";
    ClockUncertain = 12009, "clock_uncertain", true, "the server's time is in doubt, or has just been corrected", "retry with the same key after a pause; operators: see `tigerctl status`";
    StampAhead = 12010, "stamp_ahead", true, "the other region's clock is more than a minute ahead of this one's", "correct the clocks, and retry";
    PeersAwaited = 12011, "peers_awaited", true, "this region is new to the global room, or has been restored or recovered, and may still lack members or erasures that its peers have", "retry after a pause, or use another region; operators: see `tigerctl status`";
    RoomUnknown = 13001, "room_unknown", false, "no room of that name exists", "open the room first";
    KeyConflict = 13002, "key_conflict", false, "the idempotency key was already used with different content; seq is the original message", "use a new key for a new message";
    KeyTooOld = 13003, "key_too_old", false, "the idempotency key is older than the shard's deduplication window; a key must begin with the time (UUIDv7), so a random UUIDv4 does not work", "check the history first; if the message is not there, send it with a new key";
    KeyFromFuture = 13004, "key_from_future", false, "the idempotency key's timestamp is more than 60 s ahead of the cluster; a key must begin with the time (UUIDv7), so a random UUIDv4 does not work", "make a UUIDv7 from server_time, or correct the client's clock; if the key was sent before, check the history first";
    ExpectationFailed = 13005, "expectation_failed", false, "expect_seq is not the room's head; seq is the current head", "catch up from your position, then decide again";
    RoomNameInvalid = 13006, "room_name_invalid", false, "a room name must be 1 to 128 characters from A-Z a-z 0-9 . _ : -", "choose another name";
    UserNameInvalid = 13007, "user_name_invalid", false, "a user name must be 1 to 255 bytes of UTF-8, without spaces or invisible characters", "choose another name";
    NotErasable = 13008, "not_erasable", false, "the method does not apply to this kind of entry", "check the entry's kind";
    NotMember = 13009, "not_member", false, "the user is not a member of the room", "ask an owner or a moderator, or join the room if it is open";
    RoomExists = 13010, "room_exists", false, "a room of that name exists", "choose another name, or use the room";
    Banned = 13011, "banned", false, "the user is banned from the room", "ask an owner or a moderator";
    Muted = 13012, "muted", false, "the user is muted in the room", "wait until the mute ends, or ask a moderator";
    RoomImmutable = 13013, "room_immutable", false, "the room is immutable: it allows no edit, erasure, retention or deletion", "send a new message instead";
    LastOwner = 13014, "last_owner", false, "the room would have no owner", "make another member an owner first, or delete the room";
    MessageErased = 13015, "message_erased", false, "the message was erased", "send a new message instead";
    RoomChanged = 13016, "room_changed", true, "a message of the room was erased while this command was on its way; nothing was done", "retry with the same key";
    Blocked = 13017, "blocked", false, "another user has blocked this user", "do not write to that user, or add them to a room";
    NotHome = 13018, "not_home", false, "only a global room's home region changes its owners and settings, or deletes it", "send the command to the region in `home`";
    RegionDetached = 13019, "region_detached", false, "the region has been detached from this global room", "use another of the room's regions";
    RoomEncrypted = 13020, "room_encrypted", false, "the room is end-to-end encrypted, and takes no plain text", "use a client with encryption, which gives `basis`";
    BasisStale = 13021, "basis_stale", false, "`basis` is not the room's latest fence", "read the room up to `seq`, and encrypt again";
    NotEncrypted = 13022, "not_encrypted", false, "the room is not end-to-end encrypted", "use a room that was created with `encrypted`";
    DeviceUnknown = 13023, "device_unknown", false, "the user has no such device", "list the devices again";
    AttachmentUnknown = 13024, "attachment_unknown", false, "the room has no such attachment: its message is gone, or the upload has expired, was used or is another user's", "after `publish`, upload the file again; after `download`, show the file as gone";
    AttachmentTypeRefused = 13025, "attachment_type_refused", false, "the file's type is not among the tenant's `attachment_types`", "send a file of a type that `limit` lists";
    PositionGone = 14001, "position_gone", false, "retention removed this position; first is the oldest retained position", "resubscribe from first";
    EpochMismatch = 14002, "epoch_mismatch", false, "the room was recreated after this cursor was issued", "drop the local copy and resubscribe";
    PositionAhead = 14003, "position_ahead", false, "the position is beyond the head of the room", "resubscribe from the head";
    NotSubscribed = 14004, "not_subscribed", false, "this connection is not subscribed to the room", "subscribe first";
    AlreadySubscribed = 14005, "already_subscribed", false, "this connection is already subscribed to the room", "unsubscribe first";
    PositionConflict = 14006, "position_conflict", false, "more than one of from, before, around and a time range was given", "give only one of them";
    RangeEmpty = 14007, "range_empty", false, "since_time is not before until_time", "swap them or widen the range";
    ClusterReplaced = 14008, "cluster_replaced", false, "the client's positions belong to a different cluster; this one may have been restored from a backup, or recovered", "discard the stored epoch, seq and op, and connect without cluster and floor";
    RoomDeleted = 14009, "room_deleted", false, "the room was deleted", "drop the local copy";
    PositionRetracted = 14010, "position_retracted", false, "a recovery of the room's shard has retracted the entries from seq on", "drop those entries, and resubscribe after the one before seq";
    PositionDiverged = 14011, "position_diverged", false, "the room's history does not match this position, or can no longer be compared with it", "drop the local copy and resubscribe";
    CursorExpired = 14012, "cursor_expired", false, "the shard no longer lists all rooms that were deleted after this cursor of the change stream", "rebuild your copy from `start`";
    ImportReplayed = 14013, "import_replayed", false, "the room has already passed the entries of this batch", "continue with the next batch";
    ImportMisplaced = 14014, "import_misplaced", false, "the batch does not begin at the room's position in the other region's copy", "ask for the position, and export from there";
    KeyInvalid = 15001, "key_invalid", false, "an idempotency key must be a UUIDv7 (32 hexadecimal digits) or a ULID (26 characters)", "generate a valid key";
    BodyMissing = 15002, "body_missing", false, "the command needs a body", "add a body";
    ParentUnknown = 15003, "parent_unknown", false, "the parent message does not exist, or retention removed it", "check the thread's parent";
    KindUnknown = 15004, "kind_unknown", false, "this release does not support that message kind", "use a newer server";
    ContentTypeInvalid = 15005, "content_type_invalid", false, "a content type must be at most 64 bytes", "use a shorter one";
    BodyUnfit = 15006, "body_unfit", false, "the body is JSON that some common parsers cannot read", "simplify the body, or send such a value as a string";
    BatchInvalid = 15007, "batch_invalid", false, "the batch is damaged, or is for another room or region", "pass the whole `batch` of an `export` to the region that it names";
    RegionInvalid = 15008, "region_invalid", false, "the room cannot have these regions", "compare them with the cluster's configuration, and with `room_info`";
    HostRefused = 16001, "host_refused", false, "the Host or Origin header names another site", "open the address that the server printed";
    ConfigChanged = 16002, "config_changed", false, "the membership has changed since this request was made", "check the members, then decide again";
    ChangeInFlight = 16003, "change_in_flight", true, "another membership change or leader transfer is in progress", "retry when it has finished";
    PrimaryNotSettled = 16004, "primary_not_settled", true, "the primary has not yet committed an entry in its current view and configuration", "retry after a pause";
    ReplicaUnknown = 16005, "replica_unknown", false, "the replica is not a member, or is not a voter", "check the members";
    ReplicaIdUsed = 16006, "replica_id_used", false, "this replica id was already used, and ids are never reused", "format the new replica with a higher id";
    ReplicaNotStandby = 16007, "replica_not_standby", false, "only a standby can be promoted", "check the members";
    NotCaughtUp = 16008, "not_caught_up", true, "the replica has not caught up with the log, or is unreachable", "retry when it has caught up";
    NoHealthyQuorum = 16009, "no_healthy_quorum", true, "removing this replica would leave too few healthy voters for a quorum", "bring another voter back first";
    QuorumsUnsafe = 16010, "quorums_unsafe", false, "the quorums after this change would not intersect the current ones", "change one voter at a time, and keep at least one";
    TooManyReplicas = 16011, "too_many_replicas", false, "a shard has at most 7 voters and 8 members", "remove one first";
    ReleaseUnfit = 16012, "release_unfit", true, "the replica's binary does not support the release that the shard runs", "start it with a binary that does";
    RetentionFixed = 16013, "retention_fixed", false, "the shard's format predates changeable retention: it keeps the rules given to `format`", "move to a shard that was formatted by this release";
    CapacityInvalid = 16014, "capacity_invalid", false, "a table cannot shrink, and rooms plus threads, like each other table, are at most 16,777,216", "give sizes between the current ones and that limit";
    CapacityUnfit = 16015, "capacity_unfit", false, "the data file has too little free space for tables of these sizes, or they have been raised too often", "choose smaller sizes, or free space with retention; after an upgrade, retry when the shard has taken a checkpoint";
    Disconnected = 16016, "disconnected", true, "an operator closed the connection", "reconnect";
    CommandForbidden = 16017, "command_forbidden", false, "the role of the operator's key does not allow this command", "use a key with another role, or change `operator_role` on the nodes and send SIGHUP";
    DrainUnsafe = 16018, "drain_unsafe", true, "without this node, too few voters or no edge would be left", "bring the other nodes back or undrain them first";
    AuditUnavailable = 16019, "audit_unavailable", true, "the node cannot write its audit log, so it refuses operator actions", "free space or correct the permissions of the folder that is named";
    ControlFailed = 16020, "control_failed", false, "the node cannot carry out the operator's command", "correct the cause that is named";
    NotConfirmed = 16021, "not_confirmed", false, "a destructive command was not confirmed", "run it on a terminal and answer yes, or give --yes";
    WaitTimedOut = 16022, "wait_timed_out", true, "the node or cluster did not reach the state in time", "run `tigerctl status`, and repeat the command";
    NoDirectory = 16023, "no_directory", false, "the cluster has a single shard and no directory", "run `tigerctl shard add` first";
    DirectoryUnavailable = 16024, "directory_unavailable", true, "the directory has no leader, or cannot make this change yet", "retry, and run `tigerctl shards` if it persists";
    PlacementInvalid = 16025, "placement_invalid", false, "the request contradicts the directory's nodes, shards or tenants", "correct the cause that is named";
    PlacementImpossible = 16026, "placement_impossible", false, "the cluster has too few nodes, shards or memory for the request", "add what is named";
    PlacedByDirectory = 16027, "placed_by_directory", false, "the balancer manages the members of every shard of this cluster", "use `tigerctl node add` and `tigerctl node remove`";
    KeyMissing = 17001, "key_missing", false, "the master key is required and was not given", "name its file with --key or TIGERCHAT_MASTER_KEY_FILE, or set TIGERCHAT_MASTER_KEY";
    WrongKey = 17002, "wrong_key", false, "the data was encrypted with a different master key", "give the key with the required id; `tigerchat key id` prints a key's id";
    ForeignKey = 17003, "foreign_key", false, "the stored file key belongs to another file, or was altered", "restore the file's own superblock, or replace the replica";
    KeyFileExposed = 17004, "key_file_exposed", false, "the key file is readable by users other than its owner", "chmod 600 it, find out who has read it, and rotate the key";
    KeyUnreadable = 17005, "key_unreadable", false, "the master key cannot be read, or is malformed", "`tigerchat key make` generates one: 64 hexadecimal digits";
    KeyUnneeded = 17006, "key_unneeded", false, "a master key was given for data that is not encrypted", "leave --key out";
    SectorsMoved = 17007, "sectors_moved", false, "the file has intact sectors at the wrong offsets", "check the disk, then start the replica: its peers repair it";
    FormatUnfit = 17008, "format_unfit", false, "this binary does not support the file's format version", "use a binary of the release that is named";
    SignerUnnamed = 17009, "signer_unnamed", false, "no signing key was given for the backup, or no public key to verify it", "use `backup --sign-key FILE` or `restore --signed-by PUBLIC-KEY`; to opt out, --unsigned or --unverified";
    SignatureWrong = 17010, "signature_wrong", false, "the backup or export was not signed by the expected key, or was changed after signing", "use another copy, and find out who had access to this one";
    FormattedAnew = 17011, "formatted_anew", false, "this data file was reformatted under a replica id that was already in use: it lacks what the old disk acknowledged", "leave it stopped, and add a new replica with a higher id (`format --standby`, `replace-replica`)";
    FileCopied = 17012, "file_copied", false, "this data file is a copy: it is not the file that the replica last used, and may lack writes acknowledged since", "start the original file, or replace the replica (`replace-replica`); if the file was moved after the replica last stopped, confirm the move (`tigerchat moved --help`)";
    FileOlder = 17013, "file_older", false, "this data file was rolled back, for example to a volume snapshot: other replicas have seen a later state of this replica", "leave it stopped, and replace the replica (`replace-replica`)";
    SizesDiffer = 17014, "sizes_differ", false, "this data file was formatted with different sizes than another voter of its shard, so it would execute the log differently", "compare `inspect` of both files, and reformat this replica with the sizes of the others";
    BegunOtherwise = 17015, "begun_otherwise", false, "the data files of this new shard do not match: another voter has different quorums, or was restored from a different backup", "recreate them all: `format` with the same --replicas and --replication-quorum, or `restore` from the same backup";
    LogLost = 17016, "log_lost", false, "a log entry that may have been acknowledged is damaged, and the shard has no other replica to repair it from", "salvage the intact data: `inspect` lists the damaged entries, `export` and `backup --without-damaged` read the rest, and `restore` turns that backup into a replica";
    CutShort = 17017, "cut_short", false, "the data file is truncated: part of its fixed-size region is missing, which other replicas cannot repair", "leave it stopped, and replace the replica (`replace-replica`); if the shard has no other replica, `restore` a backup";
    StateDiffers = 17018, "state_differs", false, "this replica's state has diverged from the majority: its memory, processor or software is faulty", "leave it stopped, test the machine's memory, and replace the replica (`replace-replica`)";
    DataMissing = 17030, "data_missing", false, "the cluster has begun, but a data file of this node is missing", "mount the volume; if it is gone, see `tigerctl status`";
    QuorumAnswers = 17031, "quorum_answers", false, "a quorum of the shard answers, so it needs no recovery", "see `tigerctl status`";
    RecoveryImpossible = 17032, "recovery_impossible", false, "a shard cannot be recovered from the nodes that answer", "correct the cause that is named, and repeat the command";
    RegionNotReady = 17033, "region_not_ready", false, "the region cannot take this step now", "correct the cause that is named, and see `tigerctl region status`";
    RegionAnswers = 17034, "region_answers", false, "the region that a promotion would give up still answers", "run `tigerctl region switch`, or stop its nodes";
    BackupIncomplete = 17035, "backup_incomplete", false, "the backup lacks some of its cluster's shards, or was not finished", "make a new backup when those shards are back, or restore the others with --partial";
    SplitInProgress = 17036, "split_in_progress", true, "the command cannot run until a split has ended", "wait: `tigerctl rebalance` shows what the split waits for";
    SplitCancelled = 17037, "split_cancelled", false, "the split was cancelled, and all rooms are where they were", "correct the cause that the message names, and repeat the command";
    AuditAltered = 17040, "audit_altered", false, "a line of an audit log was edited, removed, moved or signed by an unknown key", "keep the files as evidence, and compare them with an archived copy";
    AuditTruncated = 17041, "audit_truncated", false, "an audit log lacks lines that another node has witnessed", "keep the files as evidence; if they are a copy, take a newer one";
    LossUnsettled = 17050, "loss_unsettled", false, "some changes that a recovery or a promotion has lost are not repeated yet", "correct the causes in the plan and repeat the command, or give --skip";
    ConfigUnreadable = 18001, "config_unreadable", false, "the configuration file cannot be read, or is not TOML", "correct the path or the line that is named; `tigerchat init` writes a configuration";
    ConfigKeyUnknown = 18002, "config_key_unknown", false, "the configuration has a setting that does not exist", "correct or remove it; docs/reference/configuration.md lists the settings";
    ConfigValueInvalid = 18003, "config_value_invalid", false, "a setting has a value of the wrong type or outside its range", "use a value in the range that is named";
    ConfigKeyMissing = 18004, "config_key_missing", false, "a required setting is missing", "add it";
    ConfigConflict = 18005, "config_conflict", false, "settings contradict each other, the node's key or its data file, or are unsafe together", "change one of the settings that are named";
    TokensInvalid = 18006, "tokens_invalid", false, "the tokens file cannot be read, or has an invalid line", "correct the line that is named; `tigerchat token USER` prints a valid one";
    CannotCreate = 18007, "cannot_create", false, "a file or folder exists already or cannot be written", "choose another path; existing files are never overwritten";
    CannotListen = 18008, "cannot_listen", false, "an address cannot be resolved or bound", "stop the process that uses the port, or choose an address of this machine";
    CertificateInvalid = 18009, "certificate_invalid", false, "the TLS certificate or its private key cannot be read, or they do not match", "name a PEM certificate chain, leaf first, and its unencrypted PEM key";
    TokenKeyInvalid = 18010, "token_key_invalid", false, "a tenant's key cannot be read, does not fit its algorithm, or cannot sign", "correct the file or the setting that is named; docs/operating/tenants.md lists the formats";
    TenantUnknown = 18011, "tenant_unknown", false, "the configuration has no tenant of this name", "use a name under [tenants], with --config";
    RedisSettingsInvalid = 18012, "redis_settings_invalid", false, "the password file or the certificates for Redis cannot be used", "correct the file that is named";
    WebhookSecretInvalid = 18013, "webhook_secret_invalid", false, "a webhook's file of secrets or headers cannot be read, is readable by others, or has an invalid line", "write one `whsec_` secret or one `Name: value` per line, and chmod 600 the file";
    WebhookFailed = 18014, "webhook_failed", true, "a webhook's receiver cannot be reached, or does not accept an event", "repair the receiver or its URL; events are kept and sent again";
    WebhookEventUnknown = 18015, "webhook_event_unknown", false, "the webhook lists no such failed event", "name an event that `tigerctl webhooks list` shows";
    WebhookSenderAbsent = 18016, "webhook_sender_absent", true, "no sender of the webhook has confirmed the order", "check that an edge of this version runs with the webhook, and repeat the command";
    StoreSettingsInvalid = 18017, "store_settings_invalid", false, "the URL, the credentials or the certificates of an object store cannot be used", "correct the setting or the file that is named";
    StoreFailed = 18018, "store_failed", true, "an object store cannot be reached, or has refused a request", "check the store, its URL and region, and the rights of the credentials";
    SearchUnavailable = 18019, "search_unavailable", true, "the search service does not answer", "retry after a pause; the operator should check `tigerchat-search`";
    PeerKeyUnknown = 19001, "peer_key_unknown", false, "the peer's key is not in this node's configuration", "if the peer belongs to the cluster, add its key under [nodes] and send SIGHUP";
    PeerOtherCluster = 19002, "peer_other_cluster", false, "the peer belongs to another cluster", "compare cluster.id and the addresses in both configurations";
    PeerDistrustsUs = 19003, "peer_distrusts_us", false, "the peer does not accept this node's key", "add this node's key under [nodes] in the peer's configuration and send it SIGHUP";
    PeerProtocol = 19004, "peer_protocol", false, "the peer does not speak the link protocol of this node", "check the address, and that both sides use the same peers.security and compatible releases";
    PeerSignature = 19005, "peer_signature", false, "a frame has no valid signature for its link", "investigate the peer: it is faulty or compromised";
    PeerReplay = 19006, "peer_replay", false, "the peer sent a batch of frames twice", "investigate the peer: it is faulty or compromised";
    PeerAddress = 19007, "peer_address", false, "the peer is another node than expected, or a frame names a sender or receiver that does not belong to its link", "compare the addresses and replica ids under [nodes] in both configurations";
    PeerRole = 19008, "peer_role", false, "the roles of the key do not allow the command", "run operator commands with the operator's configuration";
    PeerNotLoopback = 19009, "peer_not_loopback", false, "plain peer links are allowed on loopback addresses only", "use `tigerchat init` and `tigerchat serve` to run on several machines";
    PeerHandshake = 19010, "peer_handshake", true, "the handshake timed out, or too many handshakes are in progress", "check the network, and restrict the peer port to the cluster's hosts";
    PeerUnreachable = 19011, "peer_unreachable", true, "the peer's address cannot be resolved or connected to", "check that the node runs, and that its peer port is open";
}

impl ErrorCode {
    #[must_use]
    #[inline]
    pub fn code(self) -> u32 {
        self as u32
    }

    /// The registry's entry.
    #[must_use]
    pub fn entry(self) -> &'static Entry {
        &REGISTRY[self.index()]
    }

    /// The position of its entry in [`REGISTRY`].
    ///
    /// # Panics
    /// Never: the registry holds every variant.
    #[must_use]
    pub fn index(self) -> usize {
        let at = REGISTRY.binary_search_by_key(&self.code(), |entry| entry.code);
        at.expect("the registry holds every variant, in order")
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entry = self.entry();
        write!(f, "{} {}: {} ({})", entry.code, entry.name, entry.message, entry.action)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_numbers_ascend_and_map_to_their_entries() {
        assert!(REGISTRY.windows(2).all(|pair| pair[0].code < pair[1].code));
        for entry in REGISTRY {
            assert_eq!(ErrorCode::from_code(entry.code).unwrap().entry(), entry);
        }
        assert_eq!(ErrorCode::from_code(0), None);
    }
}
