//! Checks of the repository itself: its structure, its manual and its build.

mod clones;
mod manual;
mod tidy;
