//! The tokio runtime of a broker process.

use std::io;

use tokio::runtime::Builder;

/// Runs `main` on a new runtime. The caller must then end the process, which stops all other tasks.
///
/// The runtime is never shut down. Waiting for its threads could hang on a failed disk. Not waiting
/// would cancel the blocking work and the timers of tasks that are still running, and they would
/// log errors or panic next to the real reason for the exit.
pub fn block_on_and_leak_runtime<T>(
    network_threads: usize,
    blocking_threads: usize,
    main: impl Future<Output = T>,
) -> io::Result<T> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(network_threads)
        .max_blocking_threads(blocking_threads)
        .thread_name("broker")
        .enable_all()
        .build()?;
    let outcome = runtime.block_on(main);
    std::mem::forget(runtime);
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;
    use crate::blocking;

    /// Runs `work` in a job that starts before `main` returns and continues afterwards.
    fn after_main<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
        let (start, started) = oneshot::channel();
        let (resume, resumed) = mpsc::channel();
        let (finish, finished) = mpsc::channel();
        let main = async {
            blocking::spawn_blocking_future(async move {
                start.send(()).unwrap();
                resumed.recv().unwrap();
                let result = work.await;
                finish.send(result).unwrap();
            });
            started.await.unwrap();
        };
        block_on_and_leak_runtime(1, 2, main).unwrap();
        resume.send(()).unwrap();
        finished.recv().expect("the job must not panic")
    }

    #[test]
    fn blocking_work_is_not_cancelled_while_the_process_exits() {
        assert_eq!(after_main(async { blocking::run(|| 7).await }).unwrap(), 7);
    }

    #[test]
    fn timers_fire_while_the_process_exits() {
        let never = std::future::pending::<()>();
        let wait = async { tokio::time::timeout(Duration::from_millis(50), never).await };
        assert!(after_main(wait).is_err());
    }
}
