//! A broker binary that enables the mutant named in the environment.

#[path = "../../broker/src/main.rs"]
mod server;

fn main() -> std::process::ExitCode {
    mutants::enable_from_environment();
    server::main()
}
