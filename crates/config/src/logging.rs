//! Checks the flags for the log. The server does this before it checks all other flags, so that errors in the other
//! flags are logged with the configured format and outputs.
//!
//! Source: etcd `server/embed/config_logging.go`.

use super::error::{ConfigError, Phase, verification_error};
use super::raw_settings::RawSettings;
use super::table::Flag;
use super::{new_paths, normalize};
use crate::log::{self, Format, Output, Rotation, Severity};

/// The name of systemd's journal in `--log-outputs`.
const JOURNAL: &str = "systemd/journal";

/// Returns the settings of the log.
///
/// # Errors
/// [`ConfigError`].
pub fn check_log(raw: &RawSettings) -> Result<log::Settings, ConfigError> {
    match raw.get(Flag::Logger) {
        zap if zap.eq_ignore_ascii_case("zap") => {}
        other => {
            return Err(verification_error(
                Flag::Logger,
                &format!("unknown logger option {}", go::quote(other)),
            ));
        }
    }
    let mut names: Vec<&str> = normalize::items(raw.get(Flag::LogOutputs)).collect();
    if names.is_empty() {
        names.push("default");
    }
    names.sort_unstable();
    names.dedup();
    let is_file = |name: &&str| !matches!(*name, "default" | "stderr" | "stdout" | JOURNAL);
    if names.len() > 1 && names.contains(&"default") {
        let text = "multi logoutput for \"default\" is not supported yet";
        return Err(verification_error(Flag::LogOutputs, text));
    }
    let mut rotation = None;
    if raw.is_on(Flag::EnableLogRotation) {
        if names.iter().filter(|name| is_file(name)).count() != 1 {
            // Rotation requires exactly one file. etcd is less strict: it accepts several outputs of which none is a
            // file, such as `stdout,stderr`, and rotates nothing.
            // Compat: the text is etcd's, including the wrong name of `--log-rotation-config-json`.
            let text = "--log-outputs requires a single file path when --log-rotate-config-json \
                        is defined";
            return Err(verification_error(Flag::EnableLogRotation, text));
        }
        let rules = Rotation::parse(raw.get(Flag::LogRotationConfigJson));
        rotation =
            Some(rules.map_err(|text| verification_error(Flag::LogRotationConfigJson, &text))?);
    }
    let level = Severity::parse(raw.get(Flag::LogLevel)).ok_or_else(|| ConfigError {
        flag: Flag::LogLevel,
        // Compat: etcd panics with this text.
        text: format!("unrecognized level: {}", go::quote(raw.get(Flag::LogLevel))),
        phase: Phase::BeforeLog,
    })?;
    // Unless the user selects a format, `Format::Auto` writes sentences to a terminal and JSON to other outputs.
    let is_explicit = raw.has(Flag::LogFormat) || raw.has(Flag::Logger);
    let format = match &*raw.get(Flag::LogFormat).to_ascii_lowercase() {
        "json" | "" => {
            if is_explicit {
                Format::Json
            } else {
                Format::Auto
            }
        }
        "console" => Format::Console,
        _ => {
            let other = raw.get(Flag::LogFormat);
            let text = format!("unknown log format: {other}, supported values json, console");
            return Err(verification_error(Flag::LogFormat, &text));
        }
    };
    let output = |name: &str| match name {
        "default" | "stderr" => Output::Stderr,
        "stdout" => Output::Stdout,
        JOURNAL => Output::Journal,
        path => {
            let path = path.strip_prefix("file://").unwrap_or(path);
            Output::File(normalize::path(path).into_owned().into())
        }
    };
    // Different names can mean the same file, which must receive each line only once.
    let mut outputs: Vec<Output> = Vec::new();
    for output in names.into_iter().map(output) {
        if let Output::File(path) = &output {
            new_paths::check_flag(raw, Flag::LogOutputs, path)?;
        }
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    // By default, a terminal shows only notices and problems. With an explicit level, it shows all lines that the
    // level permits.
    let has_explicit_level = raw.has(Flag::LogLevel);
    Ok(log::Settings { level, format, is_verbose: has_explicit_level, outputs, rotation })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Action, parse};

    fn raw(line: &str) -> RawSettings {
        match parse(line.split_whitespace().map(str::to_owned), []).expect("all flags are known") {
            Action::Run(raw) => raw,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn a_file_with_two_names_is_one_output() {
        let settings = check_log(&raw("--log-outputs=a.log,b.log,file://a.log"));
        let outputs = settings.map(|settings| settings.outputs).map_err(|error| error.text);
        assert_eq!(outputs, Ok(vec![Output::File("a.log".into()), Output::File("b.log".into())]));
    }

    #[test]
    fn log_settings() {
        let of = |line: &str| check_log(&raw(line)).map_err(|error| error.text);
        assert_eq!(of(""), Ok(log::Settings::default()));
        let settings =
            of("--log-level=fatal --log-format=console --log-outputs=a.log,stdout,a.log");
        assert_eq!(
            settings,
            Ok(log::Settings {
                level: Severity::Fatal,
                format: Format::Console,
                is_verbose: true,
                outputs: vec![Output::File("a.log".into()), Output::Stdout],
                rotation: None,
            })
        );
        let rotated = of("--log-outputs=a --enable-log-rotation \
                          --log-rotation-config-json={\"maxsize\":2}");
        let rotation = rotated
            .expect("the outputs contain a file to rotate")
            .rotation
            .expect("rotation is enabled");
        assert_eq!(rotation.max_bytes, 2 << 20);
        let check = |line: &str, want: &str| assert_eq!(of(line), Err(want.to_owned()));
        check("--logger=x", "unknown logger option \"x\"");
        check("--log-level=loud", "unrecognized level: \"loud\"");
        check("--log-format=x", "unknown log format: x, supported values json, console");
        check("--log-outputs=default,a", "multi logoutput for \"default\" is not supported yet");
        check(
            "--enable-log-rotation",
            "--log-outputs requires a single file path when --log-rotate-config-json is defined",
        );
        let outputs = |line: &str| of(line).expect("valid outputs").outputs;
        assert_eq!(outputs("--log-outputs=systemd/journal"), [Output::Journal]);
        assert_eq!(outputs("--log-outputs=stdout,,"), [Output::Stdout]);
        assert_eq!(outputs("--log-outputs=,"), [Output::Stderr]);
        let format = |line: &str| of(line).expect("valid format").format;
        assert_eq!(format("--log-level=debug"), Format::Auto);
        for explicit in ["--log-format=json", "--log-format=JSON", "--logger=zap", "--log-format="]
        {
            assert_eq!(format(explicit), Format::Json, "{explicit}");
        }
    }

    #[test]
    fn an_error_text_contains_the_os_error_only_once() {
        let not_found = std::io::Error::from(std::io::ErrorKind::NotFound);
        let disk = vfs::Error::new(vfs::Operation::Open, "/f".as_ref(), not_found);
        let error = server::Fatal::Disk { path: "/f".into(), source: disk };
        assert_eq!(log::error_text(&error), "data directory: cannot open /f: entity not found");
    }
}
