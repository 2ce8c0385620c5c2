//! Stories of users of the console, in a real browser. Each feature has a `Story`: it runs on three members, while
//! another client writes, holds a lock and renews its lease, and one member is killed.
//!
//! The browser is Debian's Chromium, which `./scripts/prepare test` installs. The tests share its processes, because
//! their start takes seconds. Tests of functions, of the layout and of unusual data use a single member.

mod accessibility;
mod busy;
mod cluster;
mod cuts;
mod elsewhere;
mod folders;
mod formats;
mod history;
mod keys;
mod kubernetes;
mod layout;
mod leases;
mod local;
mod login;
mod names;
mod other_sites;
mod outages;
mod outcomes;
mod overview;
mod proxy;
mod surroundings;
mod usage;
