//! Finds a listener's keytab in its JAAS entry, and the configuration of the Kerberos library.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::{env, io};

use authentication::Properties;
use config::ConfigError;
use gssapi::{Keytab, KeytabError};

use crate::scope::ListenerSettings;

const JAAS_CONFIG: &str = "sasl.jaas.config";
const CONFIG_VARIABLE: &str = "KRB5_CONFIG";

/// Opens the keytab that the `options` of a `Krb5LoginModule` name. `None` for another machine.
pub(crate) fn open_keytab(
    scope: &ListenerSettings<'_>,
    options: &Properties,
) -> Result<Option<Arc<Keytab>>, ConfigError> {
    let option = |name: &str| options.get(name).filter(|it| !it.is_empty());
    // IBM's module has the URL in `useKeytab`.
    let Some((path, principal)) = option("keyTab").or(option("useKeytab")).zip(option("principal"))
    else {
        let reason = "SASL mechanism GSSAPI needs a Krb5LoginModule with keyTab and principal";
        let suggestion =
            format!("add one to {JAAS_CONFIG} or the JAAS file, or enable only other mechanisms");
        return Err(scope.error("sasl.enabled.mechanisms", reason, suggestion));
    };
    if !scope.settings.is_for_this_machine() {
        return Ok(None);
    }
    let path = path.strip_prefix("file://").or(path.strip_prefix("file:")).unwrap_or(path);
    let keytab = Keytab::open(Path::new(path), principal).map_err(|error| {
        let (key, suggestion) = match error {
            KeytabError::Library(_) => (
                "sasl.enabled.mechanisms",
                "install MIT Kerberos 1.18 or later (libgssapi-krb5-2 or krb5-libs), or remove GSSAPI",
            ),
            KeytabError::Unreadable { .. } => {
                (JAAS_CONFIG, "set keyTab to a file that the broker's user can read")
            }
            KeytabError::InvalidPrincipal { .. } => {
                (JAAS_CONFIG, "write principal=\"SERVICE/HOST@REALM\", and check krb5.conf")
            }
            KeytabError::NoKey { .. } => (JAAS_CONFIG, "set principal to one that `klist -k` shows"),
            KeytabError::Configuration(_) => (JAAS_CONFIG, "correct krb5.conf"),
            KeytabError::Memory(_) => (JAAS_CONFIG, "allow the system call memfd_create"),
        };
        scope.error(key, error, suggestion)
    })?;
    Ok(Some(Arc::new(keytab)))
}

/// Runs this program again with `KRB5_CONFIG`, if only `KAFKA_OPTS` names `krb5.conf`. The library reads
/// only that variable, and a running program cannot safely change its environment.
pub(crate) fn pass_on_java_config() -> io::Result<()> {
    let options = env::var("KAFKA_OPTS").unwrap_or_default();
    let mut words = options.split_whitespace().map(|it| it.trim_matches(['"', '\'']));
    let path = words.find_map(|it| it.strip_prefix("-Djava.security.krb5.conf="));
    let Some(path) = path.filter(|_| env::var_os(CONFIG_VARIABLE).is_none()) else { return Ok(()) };
    let (mut arguments, mut again) = (env::args_os(), Command::new(env::current_exe()?));
    again.arg0(arguments.next().unwrap_or_default()).args(arguments);
    Err(again.env(CONFIG_VARIABLE, path.trim_start_matches(['"', '\''])).exec())
}
