//! Warnings for administrators about grants that allow more than their names suggest.

use quorate_runtime::cluster::users::{ADMIN, BACKUP, Grant, MEMBERS};

/// Says what a grant allows beyond its name.
pub(super) fn of_granting(grant: &Grant) -> Option<&'static str> {
    Some(match grant.name.as_str() {
        BACKUP => {
            "a backup holds all data, and every user's S3 secret. With the administrator's, this \
             user can also change and delete the objects of every bucket"
        }
        MEMBERS => {
            "this user can add a node, which receives all data and the authority's keys. Grant it \
             as carefully as `admin`"
        }
        "jobs" => {
            "this user's programs run on the nodes. They can use the network, and read what the \
             node's Unix user can, except for the node's own files and `hidden` of `[jobs]`"
        }
        "guests" => {
            "this user can replace, stop and read all guests, and serve a port with the nodes' \
             certificates"
        }
        "s3" if grant.scope.is_none() => {
            "every directory in the root is a bucket, so this user can change the files in all of \
             them, whatever their permissions are"
        }
        "read:s3" if grant.scope.is_none() => {
            "every directory in the root is a bucket, so this user can read the files in all of them, \
             whatever their permissions are"
        }
        "write:s3" => {
            "an upload replaces an object with the same key, unless the bucket has versioning"
        }
        _ => return None,
    })
}

/// Says what remains in effect after a user has lost a grant.
pub(super) fn of_revoking(grant: &Grant) -> Option<&'static str> {
    Some(match grant.name.as_str() {
        BACKUP => {
            "backups that the user has taken hold the S3 secrets of all users, which work until \
             `quorate user rotate` replaces them"
        }
        MEMBERS => {
            "the user's invitations end, but nodes that have joined stay; `quorate status` lists \
             them"
        }
        "guests" => {
            "guests belong to the cluster, and keep running; `quorate guest list` lists them"
        }
        ADMIN => {
            "the users, nodes and guests that the user has added stay, and so do the S3 secrets in \
             the user's backups"
        }
        _ => return None,
    })
}
