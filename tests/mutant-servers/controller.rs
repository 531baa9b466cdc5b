//! The controller, with the mutant that the environment names.

#[path = "../../controller/src/main.rs"]
mod server;

fn main() -> std::process::ExitCode {
    mutants::enable_from_environment();
    server::main()
}
