//! Config keys for authorization and for protecting stored credentials.

use crate::key::table;

table! {
    /// Enables ACLs if it names Kafka's StandardAuthorizer or AclAuthorizer. Other classes are rejected.
    "authorizer.class.name": string = "", both;
    /// Principals that are authorized for all operations, separated by semicolons. A principal counts
    /// once every broker lists it.
    "super.users": string = "", both;
    /// Whether to allow access to resources that have no ACLs.
    "allow.everyone.if.no.acl.found": boolean = "false", both;
    /// Whether the authorizer only logs what it would deny, and allows every request.
    "janus.authorizer.audit.only": boolean = "false", both;
    /// Whether this broker may enforce less than the cluster does. Only for relaxing the access rules on
    /// purpose.
    "janus.access.rules.optional": boolean = "false", broker;
    /// Allows storing SCRAM credentials in ZooKeeper without zookeeper.set.acl, where every ZooKeeper
    /// client can read them.
    "janus.zookeeper.allow.unprotected.credentials": boolean = "false", controller;
}
