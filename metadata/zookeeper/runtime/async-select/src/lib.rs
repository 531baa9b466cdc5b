//! A `select!` for the ZooKeeper client library that polls its branches in source order.
//!
//! The original crate picks the first branch from the address of a variable, which makes runs
//! nondeterministic.

#[doc(hidden)]
pub use async_select_proc_macros::select_biased;

#[macro_export]
macro_rules! select {
    (biased; $($token:tt)*) => { $crate::select_biased! { $($token)* } };
    ($($token:tt)*) => { $crate::select_biased! { $($token)* } };
}
