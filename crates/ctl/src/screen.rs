//! A view that fills the terminal, and is updated in place. The view receives each key press without waiting for Enter.
//!
//! The earlier content and settings of the terminal are restored when the [`Screen`] is dropped. The caller must handle
//! SIGINT and SIGTERM with [`Stop`](crate::stop::Stop). Otherwise, they would end the process before that drop.
//!
//! `crossterm` does not fit: its raw mode disables the signal of Ctrl-C, and its reader of keys loops forever after
//! the terminal was closed.

use crate::exit::Exit;
use crate::io::Io;
use go::io_error_text;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};
use std::io::{BufRead, IsTerminal as _, Write};
use tokio::sync::mpsc;

/// Opens the alternate screen, hides the cursor, and cuts long lines instead of wrapping them.
const OPEN: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
/// Reverts [`OPEN`].
const CLOSE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// The size that is assumed if the terminal does not report its size.
pub(crate) const DEFAULT_SIZE: Size = Size { columns: 80, rows: 24 };

/// The maximum number of key presses that are queued for the view. The reading thread waits while the queue is full.
const QUEUED_KEYS_MAX: usize = 16;

/// The value that disables a special key of the terminal, such as Ctrl-Z.
const DISABLED: u8 = 0;

/// The size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) columns: usize,
    pub(crate) rows: usize,
}

impl Size {
    /// Returns the size of the terminal, or `None` if standard output is not a terminal.
    pub(crate) fn of_terminal() -> Option<Size> {
        let stdout = std::io::stdout();
        if !stdout.is_terminal() {
            return None;
        }
        let size = tcgetwinsize(&stdout).ok();
        let size = size.filter(|size| size.ws_col > 0 && size.ws_row > 0);
        Some(size.map_or(DEFAULT_SIZE, |size| Size {
            columns: size.ws_col.into(),
            rows: size.ws_row.into(),
        }))
    }
}

/// A terminal in use by a view.
pub(crate) struct Screen {
    output: Box<dyn Write + Send>,
    /// The settings to restore, if standard input is a terminal.
    original_settings: Option<Termios>,
}

impl Screen {
    /// Opens a view on standard output.
    pub(crate) fn open() -> Result<Screen, Exit> {
        let mut screen = Screen {
            output: Box::new(std::io::stdout()),
            original_settings: disable_line_buffering_and_echo(),
        };
        screen.write(OPEN)?;
        Ok(screen)
    }

    /// Replaces the content with these lines.
    pub(crate) fn show(&mut self, lines: &[String]) -> Result<(), Exit> {
        // `ESC [ H` moves to the top left, `ESC [ K` erases the rest of a line, and `ESC [ J` the rest of the screen.
        // Overwriting the old content causes less flicker than clearing the screen first.
        let lines = lines.join("\x1b[K\r\n");
        self.write(&format!("\x1b[H{lines}\x1b[J"))
    }

    fn write(&mut self, text: &str) -> Result<(), Exit> {
        let written = self.output.write_all(text.as_bytes()).and_then(|()| self.output.flush());
        written.map_err(|error| {
            Exit::error(format!("could not write to the terminal: {}", io_error_text(&error)))
        })
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Ignore errors: the terminal may have been closed.
        let _ = self.write(CLOSE);
        if let Some(settings) = &self.original_settings {
            let _ = tcsetattr(std::io::stdin(), OptionalActions::Flush, settings);
        }
    }
}

/// Makes the terminal pass on each key immediately and without showing it. Returns the earlier settings, or `None` if
/// standard input is not a terminal.
///
/// Ctrl-C still sends a signal. Ctrl-Z and Ctrl-\ are disabled, because they would suspend or end the process without
/// restoring the settings.
fn disable_line_buffering_and_echo() -> Option<Termios> {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return None;
    }
    let earlier = tcgetattr(&stdin).ok()?;
    let mut settings = earlier.clone();
    settings.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON);
    // `VMIN` 1 and `VTIME` 0: a read returns as soon as one byte is available, and has no timeout.
    for (code, value) in [
        (SpecialCodeIndex::VMIN, 1),
        (SpecialCodeIndex::VTIME, 0),
        (SpecialCodeIndex::VSUSP, DISABLED),
        (SpecialCodeIndex::VQUIT, DISABLED),
    ] {
        settings.special_codes[code] = value;
    }
    tcsetattr(&stdin, OptionalActions::Now, &settings).ok()?;
    Some(earlier)
}

/// A key of the keyboard that a view can react to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Key {
    /// A printable ASCII character.
    Character(char),
    /// The left arrow.
    Left,
    /// The right arrow.
    Right,
}

/// A receiver of the keys that the user presses.
///
/// After a drop, the reading thread exits only at the next key press, so the runtime must not wait for it at shutdown.
#[derive(Debug)]
pub(crate) struct Keys(
    /// `None` if standard input is not a terminal.
    Option<mpsc::Receiver<Key>>,
);

impl Keys {
    /// Moves the input of `io` to a thread that reads key presses, and leaves `io` with an empty input. If standard
    /// input is not a terminal, `io` is unchanged, and no key ever arrives.
    pub(crate) fn of_terminal(io: &mut Io) -> Keys {
        if !std::io::stdin().is_terminal() {
            return Keys(None);
        }
        Keys::read(std::mem::replace(&mut io.input, Box::new(std::io::empty())))
    }

    fn read(mut input: Box<dyn BufRead + Send>) -> Keys {
        let (sender, receiver) = mpsc::channel(QUEUED_KEYS_MAX);
        tokio::task::spawn_blocking(move || {
            let mut parser = Parser::default();
            while let Ok([first, ..]) = input.fill_buf() {
                let key = parser.feed(*first);
                input.consume(1);
                if key.is_some_and(|key| sender.blocking_send(key).is_err()) {
                    return;
                }
            }
        });
        Keys(Some(receiver))
    }

    /// Returns the next key, or `None` if the terminal was closed. Without a terminal, waits forever. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Key> {
        match &mut self.0 {
            Some(keys) => keys.recv().await,
            None => std::future::pending().await,
        }
    }
}

/// Recognizes keys in the input of a terminal.
#[derive(Debug, Default)]
enum Parser {
    #[default]
    Start,
    /// After an escape character.
    Escape,
    /// Within a sequence such as `ESC [ 1 ; 5 C`, which ends with a byte from `@` to `~`. A final `C` is the right
    /// arrow, and a final `D` the left one.
    Sequence,
}

impl Parser {
    /// Returns the key that `byte` completes, if any.
    fn feed(&mut self, byte: u8) -> Option<Key> {
        let (state, key) = match (&self, byte) {
            (_, b'\x1b') => (Parser::Escape, None),
            (Parser::Escape, b'[' | b'O') => (Parser::Sequence, None),
            (Parser::Sequence, b'C') => (Parser::Start, Some(Key::Right)),
            (Parser::Sequence, b'D') => (Parser::Start, Some(Key::Left)),
            (Parser::Sequence, b'@'..=b'~') => (Parser::Start, None),
            (Parser::Sequence, _) => (Parser::Sequence, None),
            (_, b' '..=b'~') => (Parser::Start, Some(Key::Character(byte.into()))),
            _ => (Parser::Start, None),
        };
        *self = state;
        key
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Output;
    use std::io::{BufReader, Cursor};

    #[test]
    fn the_alternate_screen_is_closed_on_drop() {
        let output = Output::default();
        let mut screen = Screen { output: Box::new(output.clone()), original_settings: None };
        screen.write(OPEN).expect("the output is in memory");
        screen.show(&["a".to_owned(), "b".to_owned()]).expect("the output is in memory");
        drop(screen);
        assert_eq!(output.text(), format!("{OPEN}\x1b[Ha\x1b[K\r\nb\x1b[J{CLOSE}"));
    }

    #[test]
    fn a_failed_write_to_the_terminal_is_reported() {
        let mut screen =
            Screen { output: Box::new(Cursor::new([0_u8; 0])), original_settings: None };
        let error = screen.show(&[]).expect_err("the output buffer has no space");
        assert!(error.text.starts_with("could not write to the terminal: "), "{error:?}");
    }

    /// The input never ends, so the reading thread must exit when `Keys` is dropped. Otherwise, this test would hang,
    /// because its runtime waits for that thread.
    #[tokio::test]
    async fn the_reading_thread_exits_when_keys_is_dropped() {
        let mut keys = Keys::read(Box::new(BufReader::new(std::io::repeat(b'a'))));
        assert_eq!(keys.next().await, Some(Key::Character('a')));
    }

    #[tokio::test]
    async fn keys_are_recognized() {
        // `a`, right, `<`, Ctrl-left, left in the form `ESC O D`, then Delete, a letter that is not ASCII and Ctrl-A
        // (all three are ignored), and `q` after an escape character.
        let input = b"a\x1b[C<\x1b[1;5D\x1bOD\x1b[3~\xc3\xa4\x01\x1bq";
        let mut keys = Keys::read(Box::new(Cursor::new(input)));
        let mut received = Vec::new();
        while let Some(key) = keys.next().await {
            received.push(key);
        }
        use Key::{Character, Left, Right};
        let want = [Character('a'), Right, Character('<'), Left, Left, Character('q')];
        assert_eq!(received, want);
    }
}
