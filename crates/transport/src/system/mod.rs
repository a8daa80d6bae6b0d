//! All that the transport takes from the operating system: sockets, the date, random numbers and a thread.
//!
//! The tests of this crate get simulated ones, so that a seed repeats a run exactly. Other files must not
//! call the system themselves. The monotonic clock is tokio's, which the simulation controls as well.

#[cfg(not(test))]
mod real;
#[cfg(test)]
mod simulated;

#[cfg(not(test))]
pub(crate) use real::*;
#[cfg(test)]
pub(crate) use simulated::*;
