//! Tests of the manual, and of the tour that several clients take.

mod manual;
mod steps;
