//! A controller binary that enables the mutant named in the environment.

#[path = "../../controller/src/main.rs"]
mod server;

fn main() -> std::process::ExitCode {
    mutants::enable_from_environment();
    server::main()
}
