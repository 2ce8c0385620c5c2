//! Tests of the program, and of members inside other programs.

mod embedded;
mod program;
mod release;
