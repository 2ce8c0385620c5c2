//! Tests of the command lines, the JSON gateway and the proxies, compared with etcd.

mod additional_commands;
mod comparison;
mod console;
mod files;
mod json;
mod proxies;
mod testing_programs;
mod usage;
