//! The tests of the simulator. Each module runs one kind of simulation.

mod damage;
mod leases;
mod mishaps;
mod mixed;
mod outages;
mod planted;
mod seeds;
mod servers;
mod storage;
mod surroundings;
mod torn;
