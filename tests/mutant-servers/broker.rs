//! The broker, with the mutant that the environment names.

#[path = "../../broker/src/main.rs"]
mod server;

fn main() -> std::process::ExitCode {
    mutants::enable_from_environment();
    server::main()
}
