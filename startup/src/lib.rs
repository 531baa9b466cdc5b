//! The startup steps that brokers and controllers share: parse the command line, load the
//! configuration, start logging, raise the open file limit, and load credentials (`security`).

mod check;
mod connection_limits;
mod expiry;
mod jwks;
mod kerberos;
mod listener;
mod pending_restart;
mod reload;
mod scope;
mod security;
mod stand_ins;
mod zookeeper;

use std::path::PathBuf;
use std::process::ExitCode;

use config::{Role, ServerConfig, Settings, setting};
use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use telemetry::{LogFormat, LoggingConfig};

pub use self::check::check_for_another_machine;
pub use self::connection_limits::per_ip_overrides;
pub use self::jwks::KeyRefreshHandle;
pub use self::listener::{EnabledMechanism, ListenerSecurity};
pub use self::reload::CredentialReloader;
pub use self::security::ServerCredentials;

/// The arguments that both servers take.
#[derive(clap::Args, Debug)]
pub struct ServerArguments {
    /// Configuration file in Kafka's server.properties format
    file: PathBuf,
    /// Set a config key, overriding the configuration file and environment variables
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

impl ServerArguments {
    /// Loads the configuration and starts logging. On failure, prints the error and returns the exit code.
    pub fn load_config_and_init_process(&self, role: Role) -> Result<ServerConfig, ExitCode> {
        close_new_files_to_other_users();
        if role == Role::Broker {
            kerberos::pass_on_java_config().map_err(|error| {
                eprintln!("cannot apply java.security.krb5.conf: {error}; set KRB5_CONFIG instead");
                ExitCode::FAILURE
            })?;
        }
        let server =
            ServerConfig::load_to_run(role, &self.file, &self.overrides, config::environment());
        let server = server.and_then(|it| it.settings.require_directory(role).map(|()| it));
        let server = server.map_err(|errors| {
            eprintln!("{errors}");
            ExitCode::from(2)
        })?;
        telemetry::init_logging(&logging_config(role, &server.settings)).map_err(|error| {
            eprintln!("cannot open the log in janus.log.dir: {error}");
            ExitCode::FAILURE
        })?;
        telemetry::exit_on_panic();
        raise_open_file_limit();
        Ok(server)
    }
}

pub fn close_new_files_to_other_users() {
    umask(umask(Mode::RWXO) | Mode::RWXO);
}

/// Raises the soft limit to the hard limit, as the JVM does for Kafka.
pub fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!("cannot raise the open file limit: {error}");
    }
}

fn logging_config(role: Role, settings: &Settings) -> LoggingConfig {
    let json = settings.get(setting!("janus.log.format")) == "json";
    let role = if role == Role::Broker { "broker" } else { "controller" };
    LoggingConfig {
        format: if json { LogFormat::Json } else { LogFormat::Text },
        directory: settings
            .get(setting!("janus.log.dir"))
            .filter(|it| !it.is_empty())
            .map(Into::into),
        name: format!("{role}-{}.log", settings.node_id()),
        file_bytes_max: settings.get(setting!("janus.log.file.bytes")).unsigned_abs(),
        files: settings.get(setting!("janus.log.files")).unsigned_abs(),
    }
}
