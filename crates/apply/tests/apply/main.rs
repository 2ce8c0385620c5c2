//! Tests of the state machine.

mod machine;
mod restarts;
