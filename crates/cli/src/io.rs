//! The standard streams of a command, and input in the encodings of common editors.

use crate::exit::Exit;
use crate::stop::Stop;
use go::io_error_text;
use parking_lot::{Mutex, MutexGuard};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::io::{BufRead, BufReader, IsTerminal as _, Read, Take, Write};

limits::limit! {
    /// Maximum bytes of standard input for one request. Servers accept 1.5 MiB by default.
    const INPUT_BYTES_MAX: u64 = 256 << 20, random_min 16 << 20;
}

/// An input that fails when it reaches its limit.
struct LimitedInput(Take<Box<dyn BufRead + Send>>);

impl Read for LimitedInput {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let read = self.0.read(buffer)?;
        if self.0.limit() == 0 {
            let mib = INPUT_BYTES_MAX.get() >> 20;
            let text = format!("it has more than {mib} MiB, which is the limit for one request");
            return Err(std::io::Error::other(text));
        }
        Ok(read)
    }
}

fn input_error(error: std::io::Error) -> Exit {
    Exit::invalid_input(format!("standard input: {}", io_error_text(&error)))
}

/// The input and output of a program.
pub struct Io {
    /// Standard input.
    pub input: Box<dyn BufRead + Send>,
    /// Standard output.
    pub output: Box<dyn Write + Send>,
    /// Standard error.
    pub errors: Box<dyn Write + Send>,
}

impl Io {
    /// Returns the streams of this process.
    #[must_use]
    pub fn of_process() -> Io {
        Io {
            input: Box::new(BufReader::with_capacity(64 << 10, std::io::stdin())),
            output: Box::new(std::io::stdout()),
            errors: Box::new(std::io::stderr()),
        }
    }

    /// Returns an empty input, and outputs that are discarded.
    pub fn none() -> Io {
        Io {
            input: Box::new(std::io::empty()),
            output: Box::new(std::io::sink()),
            errors: Box::new(std::io::sink()),
        }
    }

    /// Writes a response, and flushes it for the process that reads the pipe.
    pub fn print(&mut self, text: impl AsRef<[u8]>) -> Result<(), Exit> {
        let written = self.output.write_all(text.as_ref()).and_then(|()| self.output.flush());
        written.map_err(|error| match error.kind() {
            // The reader has exited, as `head` does.
            std::io::ErrorKind::BrokenPipe => Exit::silent(1),
            _ => Exit::error(format!("could not write the output: {}", io_error_text(&error))),
        })
    }

    /// Writes a line to standard error. Failures are ignored, as there is no other output for them.
    pub fn print_error(&mut self, line: &str) {
        drop(writeln!(self.errors, "{line}").and_then(|()| self.errors.flush()));
    }

    /// Removes a byte-order mark from the start of the input. If the mark indicates UTF-16, the encoding of some
    /// Windows editors, reads the whole input and converts it to UTF-8.
    pub fn decode_input(&mut self) -> Result<(), Exit> {
        let input = std::mem::replace(&mut self.input, Box::new(std::io::empty()));
        self.input = net::decode_stream(input).map_err(input_error)?;
        Ok(())
    }

    /// Makes reads fail after more bytes than one request can have, for a command that keeps its input in memory.
    pub fn limit_input(&mut self) {
        let input = std::mem::replace(&mut self.input, Box::new(std::io::empty()));
        self.input = Box::new(BufReader::new(LimitedInput(input.take(INPUT_BYTES_MAX.get() + 1))));
    }

    /// Reads the next line, without its newline. Returns `None` at the end of the input, or after a read error. The
    /// last line needs no newline.
    pub fn read_line(&mut self) -> Option<Vec<u8>> {
        self.try_read_line().ok()?
    }

    /// Like [`Io::read_line`], but reports a read error.
    pub fn try_read_line(&mut self) -> Result<Option<Vec<u8>>, Exit> {
        let mut line = Vec::new();
        let read = self.input.read_until(b'\n', &mut line).map_err(input_error)?;
        line.pop_if(|last| *last == b'\n');
        Ok((read > 0).then_some(line))
    }

    /// Reads the whole input, which must fit into a request.
    pub fn read_all(&mut self) -> Result<Vec<u8>, Exit> {
        self.limit_input();
        let mut all = Vec::new();
        self.input.read_to_end(&mut all).map_err(input_error)?;
        Ok(all)
    }

    /// Reads a password that a script passes on standard input: one line, without the spaces around it.
    pub fn read_piped_password(&mut self) -> Result<String, Exit> {
        let line = self.read_password_line()?;
        let password = line.trim();
        if password.contains(char::is_whitespace) {
            // Compat: etcdctl would use only the first word as the password, so point out the difference.
            self.print_error("Note: the whole line is the password, including its spaces");
        }
        Ok(password.to_owned())
    }

    /// Reads a line with a secret. Error messages must not contain it.
    fn read_password_line(&mut self) -> Result<String, Exit> {
        self.decode_input()?;
        let line = String::from_utf8(self.read_line().unwrap_or_default());
        line.map_err(|_| Exit::bad_args("the password is not valid UTF-8"))
    }

    /// Prompts for a password. A terminal does not show the typed characters.
    pub fn prompt_password(&mut self, prompt: &str) -> Result<String, Exit> {
        self.print(prompt)?;
        let echo_off = EchoOff::turn_off();
        let line = self.read_password_line();
        drop(echo_off);
        self.print("\n")?;
        Ok(line?.trim_end_matches('\r').to_owned())
    }
}

/// The settings of the terminal from before the current password prompt; `None` if no prompt has turned the echo off.
///
/// The variable is global because each prompt spawns a task that waits for a signal, restores the terminal, and then
/// ends the process. The task outlives its prompt. So the task of an earlier prompt can handle a signal during the
/// current prompt, and must then restore the settings that the current prompt has saved.
static SETTINGS_BEFORE_PROMPT: Mutex<Option<Termios>> = Mutex::new(None);

fn settings_before_prompt() -> MutexGuard<'static, Option<Termios>> {
    SETTINGS_BEFORE_PROMPT.lock()
}

/// Turns off the terminal's echo until it is dropped.
struct EchoOff;

impl EchoOff {
    /// Returns `None` if standard input is not a terminal, or if its settings cannot be changed.
    fn turn_off() -> Option<EchoOff> {
        let stdin = std::io::stdin();
        if !stdin.is_terminal() {
            return None;
        }
        let original = tcgetattr(&stdin).ok()?;
        let mut silent = original.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        // Registers `restore_terminal`, so that it runs if a signal ends the process.
        Stop::clean_up_before_end(restore_terminal);
        let mut saved = settings_before_prompt();
        tcsetattr(&stdin, OptionalActions::Now, &silent).ok()?;
        *saved = Some(original);
        Some(EchoOff)
    }
}

impl Drop for EchoOff {
    fn drop(&mut self) {
        restore_terminal();
    }
}

/// Restores the settings from before the prompt, unless they were already restored. A signal after the prompt must not
/// restore them again: another program, such as a pager, may have changed them since. And if this process runs in the
/// background by then, the attempt to change the terminal would suspend it.
fn restore_terminal() {
    let mut saved = settings_before_prompt();
    if let Some(settings) = saved.take() {
        // The terminal may have been closed.
        let _ = tcsetattr(std::io::stdin(), OptionalActions::Now, &settings);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_for_one_request_has_a_limit() {
        let _limit = INPUT_BYTES_MAX.set(1 << 20);
        let io = |bytes| Io {
            input: Box::new(BufReader::new(std::io::repeat(0).take(bytes))),
            ..Io::none()
        };
        assert_eq!(io(1 << 20).read_all().unwrap().len(), 1 << 20);
        assert!(io(u64::MAX).read_all().unwrap_err().text.contains("more than 1 MiB"));
        let mut endless = io(u64::MAX);
        endless.limit_input();
        assert!(endless.try_read_line().unwrap_err().text.contains("more than 1 MiB"));
    }
    use std::io::{BufWriter, Cursor, Error, ErrorKind, Read};

    /// A stream whose other end reports this error.
    struct Broken(ErrorKind);

    impl Write for Broken {
        fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
            Err(self.0.into())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
            Err(Error::from(self.0))
        }
    }

    #[test]
    fn only_a_closed_pipe_ends_a_command_without_a_message() {
        let print = |kind| Io { output: Box::new(Broken(kind)), ..Io::none() }.print("text");
        assert_eq!(print(ErrorKind::BrokenPipe), Err(Exit::silent(1)));
        let full = print(ErrorKind::StorageFull).expect_err("the disk is full");
        assert_eq!(full.text, "could not write the output: no storage space");
    }

    /// A password prompt has no newline. Without a flush, it would be invisible until the user has typed the password.
    #[test]
    fn text_without_a_newline_is_written_at_once() {
        let [output, errors] =
            [(); 2].map(|()| tempfile::NamedTempFile::new().expect("a temporary file"));
        let text = |file| std::fs::read_to_string(file).expect("the file is readable");
        let mut io = Io {
            output: Box::new(BufWriter::new(output.reopen().expect("the file exists"))),
            errors: Box::new(BufWriter::new(errors.reopen().expect("the file exists"))),
            ..Io::none()
        };
        for written in ["Password: ", "Password: Password: "] {
            io.print("Password: ").expect("the output accepts everything");
            assert_eq!(text(&output), written);
        }
        io.print_error("Note");
        assert_eq!(text(&errors), "Note\n");
    }

    #[test]
    fn input_that_cannot_be_read_is_an_error() {
        // The first bytes, or those after a byte-order mark, cannot be read.
        for start in [&b""[..], b"\xff\xfe"] {
            let input = Cursor::new(start).chain(Broken(ErrorKind::InvalidInput));
            let mut io = Io { input: Box::new(BufReader::new(input)), ..Io::none() };
            let error = Exit::invalid_input("standard input: invalid input parameter");
            assert_eq!(io.decode_input(), Err(error), "{start:?}");
        }
    }

    /// A terminal on which the user types Ctrl-D, and later another line. The field is true once Ctrl-D was read.
    struct Terminal(bool);

    impl Read for Terminal {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            let has_ended = std::mem::replace(&mut self.0, true);
            if has_ended { b"a\n".as_slice().read(buffer) } else { Ok(0) }
        }
    }

    #[test]
    fn the_input_ends_at_the_first_eof_of_a_terminal() {
        let mut io = Io { input: Box::new(BufReader::new(Terminal(false))), ..Io::none() };
        io.decode_input().expect("the input is readable");
        assert_eq!(io.read_line(), None);
    }

    #[test]
    fn input_without_a_byte_order_mark_is_unchanged() {
        for text in [&b""[..], b"a", b"\xef", b"\xef\xbba", b"\xffa\n", b"\xfe", b"a\xef\xbb\xbf"] {
            let mut io = Io { input: Box::new(Cursor::new(text)), ..Io::none() };
            io.decode_input().expect("the input is readable");
            let mut read = Vec::new();
            io.input.read_to_end(&mut read).expect("the input is readable");
            assert_eq!(read, text);
        }
    }
}
