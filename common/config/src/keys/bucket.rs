//! Config keys that name the object store, and the credentials for it.

use crate::key::table;

table! {
    /// The object store: s3://BUCKET/PREFIX, or file:///DIRECTORY for an existing directory that all
    /// brokers share.
    "janus.remote.url": string, broker;
    /// URL of an S3-compatible server, as `https://HOST:PORT` or `http://HOST:PORT`. Unset, it is
    /// Amazon S3 in janus.remote.region.
    "janus.remote.endpoint": string, broker;
    /// Region of the bucket. Required for Amazon S3. With janus.remote.endpoint, the default is
    /// us-east-1.
    "janus.remote.region": string, broker;
    /// Source of the credentials for S3. Required with an s3:// URL.
    "janus.remote.credentials": string,
        one_of(&["keys", "web-identity", "container", "instance"]), broker;
    /// Access key ID, for the source keys.
    "janus.remote.access.key.id": string, broker;
    /// Secret access key, for the source keys.
    "janus.remote.secret.access.key": password, broker;
    /// URL that issues temporary credentials. The default is the region's STS for web-identity,
    /// AWS_CONTAINER_CREDENTIALS_RELATIVE_URI or AWS_CONTAINER_CREDENTIALS_FULL_URI for container,
    /// and the EC2 metadata service for instance.
    "janus.remote.credentials.endpoint": string, broker;
    /// Path to the token that is exchanged for temporary credentials, and read again for each renewal.
    /// The default is AWS_WEB_IDENTITY_TOKEN_FILE for web-identity, and
    /// AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE for container.
    "janus.remote.credentials.token.file": string, broker;
    /// Role that the source web-identity assumes. The default is AWS_ROLE_ARN.
    "janus.remote.credentials.role.arn": string, broker;
    /// Time limit of one call to the object store, including the transfer of the object.
    "janus.remote.request.timeout.ms": int = "60000", at_least(1), broker;
    /// Path to the truststore for the object store and the source of its credentials. Unset, the
    /// system's certificate authorities are trusted.
    "janus.remote.ssl.truststore.location": string, broker;
    /// Truststore password for the object store.
    "janus.remote.ssl.truststore.password": password, broker;
    /// Truststore format for the object store: JKS, PKCS12 or PEM.
    "janus.remote.ssl.truststore.type": string = "JKS", broker;
    /// Path to the keystore, if the object store requires a client certificate.
    "janus.remote.ssl.keystore.location": string, broker;
    /// Keystore password for the object store.
    "janus.remote.ssl.keystore.password": password, broker;
    /// Keystore format for the object store: JKS, PKCS12 or PEM.
    "janus.remote.ssl.keystore.type": string = "JKS", broker;
    /// Password of the private key in the keystore for the object store.
    "janus.remote.ssl.key.password": password, broker;
    /// Hostname verification algorithm for the object store. Empty disables the verification.
    "janus.remote.ssl.endpoint.identification.algorithm": string = "https", broker;
}
