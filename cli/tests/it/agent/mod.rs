//! One agent: its start, its files, its signals and what it tells monitoring systems.

mod container;
mod disk;
mod failures;
mod kept;
mod metrics;
mod monitoring;
mod recorded;
mod refusals;
mod reload;
mod resumed;
mod signals;
mod start;
mod strained;
