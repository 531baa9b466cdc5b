//! TLS, SASL, delegation tokens and authorization.

use crate::key::table;

table! {
    /// Class that builds the principal for a connection.
    "principal.builder.class": class =
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        both, per_broker, unused;
    /// Classes that supply Java security providers.
    "security.providers": string, both, unused;
    /// Interval between checks for expired delegation tokens.
    "delegation.token.expiry.check.interval.ms": long = "3600000", at_least(1), both, unused;
    /// Time after which a delegation token expires unless it is renewed.
    "delegation.token.expiry.time.ms": long = "86400000", at_least(1), both, unused;
    /// Maximum lifetime of a delegation token.
    "delegation.token.max.lifetime.ms": long = "604800000", at_least(1), both, unused;
    /// Secret key used to sign delegation tokens.
    "delegation.token.secret.key": password, both, unused;
    /// Class that handles SASL client callbacks.
    "sasl.client.callback.handler.class": class, both, unused;
    /// SASL mechanisms enabled on the server.
    "sasl.enabled.mechanisms": list = "GSSAPI", both, per_broker, unused;
    /// JAAS login configuration for a listener and SASL mechanism.
    "sasl.jaas.config": password, both, per_broker, unused;
    /// Path to the Kerberos kinit command.
    "sasl.kerberos.kinit.cmd": string = "/usr/bin/kinit", both, per_broker, unused;
    /// Minimum time between Kerberos login attempts.
    "sasl.kerberos.min.time.before.relogin": long = "60000", both, per_broker, unused;
    /// Rules that map Kerberos principals to short names.
    "sasl.kerberos.principal.to.local.rules": list = "DEFAULT", both, per_broker, unused;
    /// Kerberos service name.
    "sasl.kerberos.service.name": string, both, per_broker, unused;
    /// Random jitter applied to the Kerberos ticket renewal time.
    "sasl.kerberos.ticket.renew.jitter": double = "0.05", both, per_broker, unused;
    /// Fraction of a Kerberos ticket's lifetime after which it is renewed.
    "sasl.kerberos.ticket.renew.window.factor": double = "0.8", both, per_broker, unused;
    /// Class that handles SASL login callbacks.
    "sasl.login.callback.handler.class": class, both, unused;
    /// Class that implements SASL login.
    "sasl.login.class": class, both, unused;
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
    /// SASL mechanism for inter-broker connections.
    "sasl.mechanism.inter.broker.protocol": string = "GSSAPI", both, per_broker, unused;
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
    "sasl.oauthbearer.client.credentials.client.id": string, both, unused;
    /// Client secret used to authenticate to the OAuth provider.
    "sasl.oauthbearer.client.credentials.client.secret": password, both, unused;
    /// Maximum clock skew allowed between the broker and the OAuth provider.
    "sasl.oauthbearer.clock.skew.seconds": int = "30", both, unused;
    /// Audiences accepted in OAuth tokens.
    "sasl.oauthbearer.expected.audience": list = "", both, unused;
    /// Issuer required in OAuth tokens.
    "sasl.oauthbearer.expected.issuer": string, both, unused;
    /// Interval at which the OAuth provider's JSON Web Key Set (JWKS) is refreshed.
    "sasl.oauthbearer.jwks.endpoint.refresh.ms": long = "3600000", both, unused;
    /// Maximum backoff between attempts to retrieve the JWKS.
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": long = "10000", both, unused;
    /// Initial backoff between attempts to retrieve the JWKS.
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms": long = "100", both, unused;
    /// URL of the OAuth provider's JWKS endpoint.
    "sasl.oauthbearer.jwks.endpoint.url": string, both, unused;
    /// Class that retrieves OAuth tokens.
    "sasl.oauthbearer.jwt.retriever.class": class =
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
        both, unused;
    /// Class that validates OAuth tokens.
    "sasl.oauthbearer.jwt.validator.class": class =
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
        both, unused;
    /// Scope requested from the OAuth provider.
    "sasl.oauthbearer.scope": string, both, unused;
    /// Name of the scope claim.
    "sasl.oauthbearer.scope.claim.name": string = "scope", both, unused;
    /// Name of the subject claim.
    "sasl.oauthbearer.sub.claim.name": string = "sub", both, unused;
    /// URL of the OAuth provider's token endpoint.
    "sasl.oauthbearer.token.endpoint.url": string, both, unused;
    /// Class that handles SASL server callbacks.
    "sasl.server.callback.handler.class": class, both, unused;
    /// Maximum size of a request during SASL authentication.
    "sasl.server.max.receive.size": int = "524288", both, unused;
    /// Whether a certificate update can change the distinguished name.
    "ssl.allow.dn.changes": boolean = "false", both, unused;
    /// Whether a certificate update can change the subject alternative names.
    "ssl.allow.san.changes": boolean = "false", both, unused;
    /// Cipher suites enabled for TLS connections.
    "ssl.cipher.suites": list = "", both, per_broker, unused;
    /// Whether clients must present a certificate.
    "ssl.client.auth": string = "none",
        one_of(&["required", "requested", "none"]), both, per_broker, unused;
    /// TLS versions enabled on the server.
    "ssl.enabled.protocols": list = "TLSv1.2,TLSv1.3", both, per_broker, unused;
    /// Algorithm used to verify the server's hostname.
    "ssl.endpoint.identification.algorithm": string = "https", both, per_broker, unused;
    /// Class that creates TLS engines.
    "ssl.engine.factory.class": class, both, per_broker, unused;
    /// Password for the private key.
    "ssl.key.password": password, both, per_broker, unused;
    /// Key manager algorithm for TLS connections.
    "ssl.keymanager.algorithm": string = "SunX509", both, per_broker, unused;
    /// Certificate chain in PEM format.
    "ssl.keystore.certificate.chain": password, both, per_broker, unused;
    /// Private key in PEM format.
    "ssl.keystore.key": password, both, per_broker, unused;
    /// Path to the keystore.
    "ssl.keystore.location": string, both, per_broker, unused;
    /// Password for the keystore.
    "ssl.keystore.password": password, both, per_broker, unused;
    /// File format of the keystore.
    "ssl.keystore.type": string = "JKS", both, per_broker, unused;
    /// Rules that map distinguished names to principals.
    "ssl.principal.mapping.rules": string = "DEFAULT", both, unused;
    /// Preferred TLS version.
    "ssl.protocol": string = "TLSv1.3", both, per_broker, unused;
    /// Java security provider for TLS connections.
    "ssl.provider": string, both, per_broker, unused;
    /// Random number generator for TLS operations.
    "ssl.secure.random.implementation": string, both, per_broker, unused;
    /// Trust manager algorithm for TLS connections.
    "ssl.trustmanager.algorithm": string = "PKIX", both, per_broker, unused;
    /// Trusted certificates in PEM format.
    "ssl.truststore.certificates": password, both, per_broker, unused;
    /// Path to the truststore.
    "ssl.truststore.location": string, both, per_broker, unused;
    /// Password for the truststore.
    "ssl.truststore.password": password, both, per_broker, unused;
    /// File format of the truststore.
    "ssl.truststore.type": string = "JKS", both, per_broker, unused;
}
