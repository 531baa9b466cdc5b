//! Configuration: Kafka's keys, where their values come from, and what they mean.
//!
//! ```text
//!  --override  >  environment  >  server.properties  >  default of the key      (Settings)
//!  topic override  >  dynamic of the broker  >  of all brokers  >  Settings     (TopicSettings)
//! ```
//!
//! One table of [`Key`] definitions gives each key's name, valid values and description. It drives
//! the loader, dynamic config validation, DescribeConfigs, `janus config explain` and the
//! documentation. Values are validated on load, so getters cannot fail. `directory` handles
//! `meta.properties`, which ties a log directory to a cluster and a node.
//!
//! Read `key`, `keys`, `typed`, `settings`, `loader`, `server`, `topic`, `dynamic`, in this order.

pub mod address;
mod authorizer;
pub mod client_properties;
pub mod compared;
pub mod deletion;
mod describe;
pub mod directory;
mod dynamic;
mod error;
pub mod initial_users;
pub mod kafka_directory;
mod key;
mod keys;
pub mod kraft_directory;
mod listener_keys;
mod listeners;
mod loader;
mod overridden;
pub mod pinned_features;
mod properties;
mod properties_file;
mod protection;
pub mod providers;
mod purpose;
pub mod restart;
pub mod secrets;
mod server;
mod settings;
mod source;
mod suggestion;
mod topic;
pub mod typed;
mod variable;

pub use authorizer::STANDARD_AUTHORIZER;
pub use describe::DescribedConfig;
pub use dynamic::{
    parse_connection_overrides, validate_broker_config, validate_client_metrics_config,
    validate_group_config, validate_topic_config, validate_topic_configs,
    validate_topic_constraints,
};
pub use error::{ConfigError, ConfigErrors, Origin};
pub use key::{
    Constraint, Key, KeySupport, Scope, Type, UpdateMode, client_metrics_keys, group_keys,
    nearest_key_name, parse_host_port, server_key, server_keys, topic_key, topic_keys,
};
pub use keys::SERVER as SERVER_SECTIONS;
pub use listener_keys::{known_key, parse_listener_key};
pub use listeners::{Listener, Listeners, METRICS_LISTENER, SecurityProtocol, host_name};
pub use loader::{LITERAL_VARIABLES, environment};
pub use properties::{property_line, read_properties_text, set_in_text};
pub use properties_file::{InvalidLine, PropertiesFile};
pub use server::{Role, ServerConfig, StartupInputs};
pub use settings::{DynamicSettings, Settings};
pub use source::Source;
pub use topic::{CompressionType, Synonym, TieringSettings, TimestampType, TopicSettings};
pub use typed::{DynamicSetting, Setting};
pub use variable::VariableKind;
