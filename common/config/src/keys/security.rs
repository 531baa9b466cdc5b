//! Config keys for TLS, SASL, delegation tokens and authorization.

use crate::key::table;

table! {
    /// Whether servers without the cluster secret are still admitted. Only for adding a secret to a
    /// running cluster.
    "janus.cluster.secret.optional": boolean = "false", both;
    /// Whether the controller listener accepts both TLS and plaintext. Only for moving a running cluster
    /// to TLS.
    "janus.controller.ssl.optional": boolean = "false", controller;
    /// Time within which a new connection must complete its TLS handshake and SASL login.
    "janus.handshake.timeout.ms": int = "10000", at_least(1), broker;
    /// Path to a JAAS file. Defaults to -Djava.security.auth.login.config in KAFKA_OPTS.
    "janus.jaas.file": string, both;
    /// Whether janus.metrics.listener uses HTTPS, with the ssl keys of a listener named METRICS.
    "janus.metrics.ssl.enable": boolean = "false", both;
    /// Whether OAUTHBEARER accepts unsigned tokens if no JWKS is configured. Only for tests: any client
    /// can then choose its principal.
    "janus.sasl.oauthbearer.allow.unsigned": boolean = "false", broker;
    /// HTTP proxy through which the JWKS is fetched, such as http://proxy.example:3128.
    "janus.sasl.oauthbearer.jwks.proxy.url": string, broker;
    /// Time for which the connections of a SCRAM user stay open after its password was replaced. A lower
    /// value also shortens the periods that have begun.
    "janus.sasl.replaced.password.grace.ms": int = "3600000", at_least(0), broker, cluster_wide;
    /// Interval between checks for changed keystores, truststores and cluster secrets. Set to 0 to
    /// disable reloading.
    "janus.security.reload.interval.ms": long = "5000", at_least(0), both;
    /// JAAS login configuration for ZooKeeper. Takes precedence over the JAAS file.
    "janus.zookeeper.sasl.jaas.config": password, both;
    /// Connect string of an ensemble that only this cluster uses. There, zookeeper.set.acl also protects the root znode.
    "janus.zookeeper.dedicated.connect": string, controller;
    /// Section of the JAAS file that has the ZooKeeper login. If empty, none is used.
    "janus.zookeeper.sasl.jaas.section": string = "Client", both;
    /// Class that builds the principal for a connection. Only Kafka's built-in classes are accepted.
    "principal.builder.class": class =
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        both, per_broker;
    /// Classes that supply Java security providers.
    "security.providers": string, both, unused;
    /// Interval between checks for expired delegation tokens.
    "delegation.token.expiry.check.interval.ms": long = "3600000", at_least(1), both, unused;
    /// Time after which a delegation token expires unless it is renewed.
    "delegation.token.expiry.time.ms": long = "86400000", at_least(1), both, unused;
    /// Maximum lifetime of a delegation token.
    "delegation.token.max.lifetime.ms": long = "604800000", at_least(1), both, unused;
    /// Secret key used to sign delegation tokens.
    "delegation.token.secret.key": password, both, rejected("if a listener uses SASL");
    /// Class that handles SASL client callbacks. Only Kafka's built-in classes are accepted.
    "sasl.client.callback.handler.class": class, both;
    /// SASL mechanisms enabled on the server.
    "sasl.enabled.mechanisms": list = "GSSAPI", both, per_broker;
    /// JAAS login configuration for a listener and SASL mechanism.
    "sasl.jaas.config": password, both, per_broker;
    /// Path to the Kerberos kinit command.
    "sasl.kerberos.kinit.cmd": string = "/usr/bin/kinit", both, per_broker, unused;
    /// Minimum time between Kerberos login attempts.
    "sasl.kerberos.min.time.before.relogin": long = "60000", both, per_broker, unused;
    /// Rules that map Kerberos principals to short names.
    "sasl.kerberos.principal.to.local.rules": list = "DEFAULT", both, per_broker;
    /// Kerberos service name.
    "sasl.kerberos.service.name": string, both, per_broker, unused;
    /// Random jitter applied to the Kerberos ticket renewal time.
    "sasl.kerberos.ticket.renew.jitter": double = "0.05", both, per_broker, unused;
    /// Fraction of a Kerberos ticket's lifetime after which it is renewed.
    "sasl.kerberos.ticket.renew.window.factor": double = "0.8", both, per_broker, unused;
    /// Class that handles SASL login callbacks. Only Kafka's built-in classes are accepted.
    "sasl.login.callback.handler.class": class, both;
    /// Class that implements SASL login. Only Kafka's built-in classes are accepted.
    "sasl.login.class": class, both;
    /// Timeout for connecting to the authentication provider.
    "sasl.login.connect.timeout.ms": int, both, unused;
    /// Timeout for reading from the authentication provider.
    "sasl.login.read.timeout.ms": int, both, unused;
    /// Minimum remaining lifetime of a credential when it is refreshed.
    "sasl.login.refresh.buffer.seconds": short = "300", both, per_broker, unused;
    /// Minimum time between credential refreshes.
    "sasl.login.refresh.min.period.seconds": short = "60", both, per_broker, unused;
    /// Fraction of a credential's lifetime after which it is refreshed.
    "sasl.login.refresh.window.factor": double = "0.8", both, per_broker, unused;
    /// Random jitter applied to the credential refresh time.
    "sasl.login.refresh.window.jitter": double = "0.05", both, per_broker, unused;
    /// Maximum backoff between login attempts.
    "sasl.login.retry.backoff.max.ms": long = "10000", both, unused;
    /// Initial backoff between login attempts.
    "sasl.login.retry.backoff.ms": long = "100", both, unused;
    /// SASL mechanism for connections to controllers.
    "sasl.mechanism.controller.protocol": string = "GSSAPI", both, unused;
    /// SASL mechanism for inter-broker connections, if the cluster has no secret.
    "sasl.mechanism.inter.broker.protocol": string = "GSSAPI", both;
    /// Whether OAuth tokens for any audience are accepted if no expected audience is set.
    "sasl.oauthbearer.allow.unverified.audience": boolean = "false", both;
    /// Whether OAuth tokens of any issuer are accepted if no expected issuer is set.
    "sasl.oauthbearer.allow.unverified.issuer": boolean = "false", both;
    /// Algorithm used to sign OAuth assertions.
    "sasl.oauthbearer.assertion.algorithm": string = "RS256",
        one_of_ignoring_case(&["ES256", "RS256"]), both, unused;
    /// Audience (aud) claim of OAuth assertions.
    "sasl.oauthbearer.assertion.claim.aud": string, both, unused;
    /// Lifetime of an OAuth assertion, in seconds.
    "sasl.oauthbearer.assertion.claim.exp.seconds": int = "300", between(0, 86_400), both, unused;
    /// Issuer (iss) claim of OAuth assertions.
    "sasl.oauthbearer.assertion.claim.iss": string, both, unused;
    /// Whether OAuth assertions include a unique ID (jti) claim.
    "sasl.oauthbearer.assertion.claim.jti.include": boolean = "false", both, unused;
    /// Number of seconds by which the not-before (nbf) claim of an OAuth assertion is backdated.
    "sasl.oauthbearer.assertion.claim.nbf.seconds": int = "60", between(0, 3600), both, unused;
    /// Subject (sub) claim of OAuth assertions.
    "sasl.oauthbearer.assertion.claim.sub": string, both, unused;
    /// Path to a pregenerated OAuth assertion.
    "sasl.oauthbearer.assertion.file": string, both, unused;
    /// Path to the private key used to sign OAuth assertions.
    "sasl.oauthbearer.assertion.private.key.file": string, both, unused;
    /// Passphrase for the private key used to sign OAuth assertions.
    "sasl.oauthbearer.assertion.private.key.passphrase": password, both, unused;
    /// Path to the template for OAuth assertions.
    "sasl.oauthbearer.assertion.template.file": string, both, unused;
    /// Client ID used to authenticate to the OAuth provider.
    "sasl.oauthbearer.client.credentials.client.id": string, both;
    /// Client secret used to authenticate to the OAuth provider.
    "sasl.oauthbearer.client.credentials.client.secret": password, both;
    /// Maximum clock skew allowed between the broker and the OAuth provider.
    "sasl.oauthbearer.clock.skew.seconds": int = "30", both;
    /// Audiences accepted in OAuth tokens.
    "sasl.oauthbearer.expected.audience": list = "", both;
    /// Issuer required in OAuth tokens.
    "sasl.oauthbearer.expected.issuer": string, both;
    /// Interval at which the OAuth provider's JSON Web Key Set (JWKS) is refreshed.
    "sasl.oauthbearer.jwks.endpoint.refresh.ms": long = "3600000", both;
    /// Maximum backoff between attempts to retrieve the JWKS.
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": long = "10000", both;
    /// Initial backoff between attempts to retrieve the JWKS.
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms": long = "100", both;
    /// URL of the OAuth provider's JWKS endpoint.
    "sasl.oauthbearer.jwks.endpoint.url": string, both;
    /// Class that retrieves OAuth tokens. Only Kafka's built-in classes are accepted.
    "sasl.oauthbearer.jwt.retriever.class": class =
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
        both;
    /// Class that validates OAuth tokens. Only Kafka's built-in classes are accepted.
    "sasl.oauthbearer.jwt.validator.class": class =
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
        both;
    /// Scope requested from the OAuth provider.
    "sasl.oauthbearer.scope": string, both;
    /// Name of the scope claim.
    "sasl.oauthbearer.scope.claim.name": string = "scope", both, unused;
    /// Name of the subject claim.
    "sasl.oauthbearer.sub.claim.name": string = "sub", both;
    /// URL of the OAuth provider's token endpoint.
    "sasl.oauthbearer.token.endpoint.url": string, both;
    /// Class that handles SASL server callbacks. Only Kafka's built-in classes are accepted.
    "sasl.server.callback.handler.class": class, both;
    /// Maximum size of a request during SASL authentication.
    "sasl.server.max.receive.size": int = "524288", both;
    /// Whether a certificate update can change the distinguished name.
    "ssl.allow.dn.changes": boolean = "false", both, unused;
    /// Whether a reloaded certificate may lack subject alternative names of the previous one.
    "ssl.allow.san.changes": boolean = "false", both;
    /// Cipher suites enabled for TLS connections.
    "ssl.cipher.suites": list = "", both, per_broker;
    /// Whether clients must present a certificate.
    "ssl.client.auth": string = "none",
        one_of(&["required", "requested", "none"]), both, per_broker;
    /// TLS versions enabled on the server.
    "ssl.enabled.protocols": list = "TLSv1.2,TLSv1.3", both, per_broker;
    /// Algorithm used to verify the server's hostname.
    "ssl.endpoint.identification.algorithm": string = "https", both, per_broker;
    /// Class that creates TLS engines. Only Kafka's built-in classes are accepted.
    "ssl.engine.factory.class": class, both, per_broker;
    /// Password for the private key.
    "ssl.key.password": password, both, per_broker;
    /// Key manager algorithm for TLS connections.
    "ssl.keymanager.algorithm": string = "SunX509", both, per_broker, unused;
    /// Certificate chain in PEM format.
    "ssl.keystore.certificate.chain": password, both, per_broker;
    /// Private key in PEM format.
    "ssl.keystore.key": password, both, per_broker;
    /// Path to the keystore.
    "ssl.keystore.location": string, both, per_broker;
    /// Password for the keystore.
    "ssl.keystore.password": password, both, per_broker;
    /// File format of the keystore: PEM, PKCS12 or JKS. Janus detects it from the content.
    "ssl.keystore.type": string = "JKS", both, per_broker;
    /// Rules that map distinguished names to principals.
    "ssl.principal.mapping.rules": string = "DEFAULT", both;
    /// Preferred TLS version.
    "ssl.protocol": string = "TLSv1.3", both, per_broker, unused;
    /// Java security provider for TLS connections.
    "ssl.provider": string, both, per_broker, unused;
    /// Random number generator for TLS operations.
    "ssl.secure.random.implementation": string, both, per_broker, unused;
    /// Trust manager algorithm for TLS connections.
    "ssl.trustmanager.algorithm": string = "PKIX", both, per_broker, unused;
    /// Trusted certificates in PEM format.
    "ssl.truststore.certificates": password, both, per_broker;
    /// Path to the truststore.
    "ssl.truststore.location": string, both, per_broker;
    /// Password for the truststore.
    "ssl.truststore.password": password, both, per_broker;
    /// File format of the truststore: PEM, PKCS12 or JKS. Janus detects it from the content.
    "ssl.truststore.type": string = "JKS", both, per_broker;
}
