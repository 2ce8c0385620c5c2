//! A real browser and a cluster with consoles, for the tests in `tests/` and for the pictures in the manual.
//!
//! [`Browser`] controls Chromium with its driver, and acts like a user: it clicks on visible texts and types. [`Console`]
//! starts members, and reads and writes keys without the browser. [`Story`] adds a client that writes, and kills a member.

mod browser;
mod console;
mod driver;
mod story;

pub use browser::{Browser, Key};
pub use console::{Console, base64, free_url, prefix_end};
pub use story::{Role, Story};
