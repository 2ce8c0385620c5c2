//! The command `console`. etcdctl does not have it.

use crate::command::Command;
use crate::commands::{block_on, console};
use crate::flag::Flag;

pub(super) static CONSOLE: Command = Command::leaf(
    |call| block_on(console::console(call)),
    "console",
    "",
    "Serves the console for a browser on this computer, with your credentials",
)
.details("It prints an address with a secret, which is valid until the command ends. The members need no setting.")
.examples(&["console # open the printed address in a browser"])
.flags(&[Flag::number("port", "port on 127.0.0.1; the default is any free one")])
.only_in_quorate();
