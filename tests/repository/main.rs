//! Checks of the repository itself: its structure, its manual and its build.

mod clones;
mod layers;
mod manual;
mod sources;
mod tidy;
