//! Runs of the simulation. As unit tests, they would compile the optimised library a second time.

mod cluster;
mod controllers;
mod direct;
mod ideal;
