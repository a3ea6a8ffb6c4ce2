//! The messages of etcd's API, compiled from `proto/`.
//!
//! Field names, numbers and meanings match etcd's API. The `.proto` files document the less obvious
//! fields.

/// The protobuf descriptors of all messages and methods.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Key-value pairs and watch events.
#[expect(missing_docs, reason = "compiled from proto/kv.proto")]
#[allow(clippy::all)]
pub mod mvccpb {
    include!(concat!(env!("OUT_DIR"), "/mvccpb.rs"));
}

/// Permissions.
#[expect(missing_docs, reason = "compiled from proto/auth.proto")]
#[allow(clippy::all)]
pub mod authpb {
    include!(concat!(env!("OUT_DIR"), "/authpb.rs"));
}

/// The storage format of leases.
#[expect(missing_docs, reason = "compiled from proto/lease.proto")]
#[allow(clippy::all)]
pub mod leasepb {
    include!(concat!(env!("OUT_DIR"), "/leasepb.rs"));
}

/// Requests and replies.
#[expect(missing_docs, reason = "compiled from proto/rpc.proto")]
#[allow(clippy::all)]
pub mod etcdserverpb {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
}

/// Server-side locks.
#[expect(missing_docs, reason = "compiled from proto/v3lock.proto")]
#[allow(clippy::all)]
pub mod v3lockpb {
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
}

/// Server-side elections.
#[expect(missing_docs, reason = "compiled from proto/v3election.proto")]
#[allow(clippy::all)]
pub mod v3electionpb {
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
}

/// The gRPC health check, used by load balancers.
#[expect(missing_docs, reason = "compiled from proto/health.proto")]
#[allow(clippy::all)]
pub mod health {
    include!(concat!(env!("OUT_DIR"), "/grpc.health.v1.rs"));
}
