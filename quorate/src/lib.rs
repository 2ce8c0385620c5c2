//! Runs a member of an etcd cluster inside your program. The member has the same store, protocol and ports as the
//! server `quorate`, and provides an in-process client that needs no port.
//!
//! ```
//! use quorate::Config;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = std::env::temp_dir().join(format!("quorate-{}", std::process::id()));
//! let member = Config::new(&folder).start().await?;
//! let client = member.client();
//! client.put("greeting", "hello").await?;
//! assert_eq!(client.get("greeting").await?.kvs[0].value, "hello");
//! member.stop().await;
//! # std::fs::remove_dir_all(&folder)?;
//! # Ok(())
//! # }
//! ```
//!
//! With [`Config::client_url`], every client of etcd can connect to the member. With [`Config::peer_url`] and
//! [`Config::cluster`], the member is part of a larger cluster. The other members can be embedded in this or other
//! programs, or run as `quorate` or etcd servers. A program can have any number of members, because there is no global
//! state. Log lines are events of `tracing`, which are dropped unless the program installs a subscriber.
//!
//! The default features build the command-line programs, which have more dependencies. To use only the library, from a
//! clone in `../quorate`:
//!
//! ```toml
//! quorate = { path = "../quorate/quorate", default-features = false }
//! ```

mod config;
mod error;
mod member;

pub use client;
pub use config::Config;
pub use error::{Error, ErrorKind};
pub use member::Member;
