//! The settings of the continuous backup.

use crate::error::{ConfigError, value_error};
use crate::raw_settings::RawSettings;
use crate::table::Flag;
use crate::values::duration;
use backup::{PublicKey, Settings};
use std::time::Duration;

pub(super) fn settings(raw: &RawSettings) -> Result<Option<Settings>, ConfigError> {
    let (location, key_file) =
        (raw.get(Flag::BackupTo).to_owned(), raw.get(Flag::BackupPublicKeyFile));
    let (interval, retention) =
        (duration(raw, Flag::BackupInterval)?, duration(raw, Flag::BackupRetention)?);
    if !(Duration::from_millis(10)..=Duration::from_secs(60)).contains(&interval) {
        return Err(value_error(Flag::BackupInterval, "must be from 10ms to 1m"));
    }
    if retention < 100 * interval {
        return Err(value_error(
            Flag::BackupRetention,
            "must be at least 100 times --backup-interval",
        ));
    }
    let keys = match (&*location, key_file) {
        ("", "") => return Ok(None),
        ("", _) => Err("has no effect without --backup-to".to_owned()),
        (_, "") => Ok(Vec::new()),
        (_, path) => PublicKey::read(path.as_ref()).map_err(|error| error.to_string()),
    };
    let keys = keys.map_err(|reason| value_error(Flag::BackupPublicKeyFile, &reason))?;
    Ok(Some(Settings { location, interval, retention, keys }))
}
