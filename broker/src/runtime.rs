//! The tokio runtime of a broker process.

mod watchdog;

use std::io;

use tokio::runtime::Builder;

use self::watchdog::Watchdog;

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
    let mut builder = Builder::new_multi_thread();
    let watchdog = (network_threads > 1)
        .then(|| Watchdog::install(&mut builder, network_threads))
        .transpose()?;
    let runtime = builder
        .worker_threads(network_threads)
        .max_blocking_threads(blocking_threads)
        .thread_name("broker")
        .enable_all()
        .build()?;
    watchdog.map_or(Ok(()), |it| it.start(runtime.handle().clone()))?;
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
    fn a_socket_is_served_while_the_thread_that_watched_it_is_blocked() {
        use std::io::Write;

        use tokio::io::AsyncReadExt;

        let main = async {
            let (mut first, mut long) = socket_pair();
            let (mut second, mut short) = socket_pair();
            let (serve, served) = mpsc::channel();
            tokio::spawn(async move { serve.send(short.read_u8().await.unwrap()) });
            let blocked = tokio::spawn(async move {
                long.read_u8().await.unwrap();
                second.write_all(&[7]).unwrap();
                served.recv_timeout(Duration::from_secs(10))
            });
            // Let all threads go to sleep, so that only one wakes.
            tokio::time::sleep(Duration::from_millis(200)).await;
            std::thread::sleep(Duration::from_millis(50));
            first.write_all(&[1]).unwrap();
            blocked.await.unwrap()
        };
        assert_eq!(block_on_and_leak_runtime(4, 1, main).unwrap(), Ok(7));
    }

    fn socket_pair() -> (std::os::unix::net::UnixStream, tokio::net::UnixStream) {
        let (client, server) = std::os::unix::net::UnixStream::pair().unwrap();
        server.set_nonblocking(true).unwrap();
        (client, tokio::net::UnixStream::from_std(server).unwrap())
    }

    #[test]
    fn timers_fire_while_the_process_exits() {
        let never = std::future::pending::<()>();
        let wait = async { tokio::time::timeout(Duration::from_millis(50), never).await };
        assert!(after_main(wait).is_err());
    }
}
