//! Deliberate failures of the simulation process itself, which test the runner's resource limits.

use std::hint::black_box;
use std::sync::Mutex;

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RunnerFault {
    Deadlock,
    MemoryLeak,
    EndlessOutput,
    Abort,
}

impl RunnerFault {
    pub fn name(self) -> String {
        self.to_possible_value().expect("every defect has a name").get_name().to_owned()
    }

    pub fn trigger(self) -> ! {
        let mutex = Mutex::new(());
        loop {
            match self {
                Self::Deadlock => std::mem::forget(mutex.lock()),
                Self::MemoryLeak => std::mem::forget(black_box(vec![1_u8; 1 << 20])),
                Self::EndlessOutput => println!("{:.>100}", ""),
                Self::Abort => std::process::abort(),
            }
        }
    }
}
