//! The steps that replace the key of a cluster.
//!
//! Invariants:
//! - A repeated step changes nothing, so hosts that have received the file after either attempt agree.
//! - No step drops the generation that signs, and only `abandon` drops the newest one.

use super::failed;
use cli::new_files;
use cli::{Call, Command, Exit, Flag, path};
use net::ClusterKey;

const KEEP: Flag =
    Flag::text("keep", "id of the new generation, for a file that does not record it");
const BACK: Flag = Flag::switch("back", "makes the old generation sign again, before `abandon`");

pub(super) static ADD: Command = Command::leaf(
    add,
    "add",
    "<key-file>",
    "Starts a rotation: adds a generation that is trusted, but does not sign",
)
.takes_one_argument();
pub(super) static SWITCH: Command = Command::leaf(
    switch,
    "switch",
    "<key-file>",
    "Continues a rotation: makes the new generation sign",
)
.flags(&[KEEP, BACK])
.takes_one_argument();
pub(super) static FINISH: Command =
    Command::leaf(finish, "finish", "<key-file>", "Ends a rotation: keeps only the new generation")
        .flags(&[KEEP])
        .takes_one_argument();
pub(super) static ABANDON: Command = Command::leaf(
    abandon,
    "abandon",
    "<key-file>",
    "Cancels a rotation: keeps only the old generation",
)
.takes_one_argument();

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    NotStarted,
    Added,
    Switched,
    Finished,
}

impl Stage {
    fn refuse(self) -> Exit {
        Exit::error(match self {
            Self::NotStarted | Self::Finished => {
                "no rotation is in progress: start one with `cluster-key add`"
            }
            Self::Added => {
                "a rotation is in progress, and the old key still signs: continue with `cluster-key switch`, or \
                            cancel with `cluster-key abandon`"
            }
            Self::Switched => {
                "a rotation is in progress, and the new key signs: continue with `cluster-key finish`, or \
                               return with `cluster-key switch --back`"
            }
        })
    }
}

/// `keep` is the generation that the operator has named as the new one, or empty.
fn read(call: &Call, keep: &str) -> Result<(ClusterKey, Stage), Exit> {
    let mut key = ClusterKey::read(&path(&call.args[0])).map_err(failed)?;
    let ids = key.generations();
    if !keep.is_empty() {
        let choices = key.newest.clone().map_or_else(|| ids.clone(), |newest| vec![newest]);
        let chosen = choices.iter().find(|id| id.eq_ignore_ascii_case(keep));
        let invalid = || Exit::bad_flag_value(format!("--keep must be {}", choices.join(" or ")));
        key.newest = Some(chosen.ok_or_else(invalid)?.clone());
    }
    let stage = match (&ids[..], &key.newest) {
        ([_], None) => Stage::NotStarted,
        ([_], Some(_)) => Stage::Finished,
        (_, Some(newest)) if *newest == ids[0] => Stage::Switched,
        (_, Some(_)) => Stage::Added,
        (_, None) => {
            return Err(Exit::error(format!(
                "a rotation is in progress, but the file does not record which of the generations {} is the new one: \
                 name it with `cluster-key switch --keep <id>`. A copy from before the rotation has only the old id",
                ids.join(" and ")
            )));
        }
    };
    Ok((key, stage))
}

fn save(call: &mut Call, key: &ClusterKey, next_step: &str) -> Result<(), Exit> {
    new_files::replace(&path(&call.args[0]), &key.to_pem())?;
    call.io.print(format!(
        "Generations: {}. The first one signs.\nCopy the file to all members; for a prepared cluster, run `quorateutl prepare <folder>` and `quoratectl deploy <folder>`.\nCheck with `quoratectl doctor` that all \
         have these generations. It lists them unless there is only one.\n{next_step}\n",
        key.generations().join(", ")
    ))
}

fn add(call: &mut Call) -> Result<(), Exit> {
    let (mut key, stage) = read(call, "")?;
    match stage {
        Stage::NotStarted | Stage::Finished => key.add_generation().map_err(failed)?,
        Stage::Added => call.io.print("The file has its new generation already.\n")?,
        Stage::Switched => return Err(stage.refuse()),
    }
    save(
        call,
        &key,
        "Then renew the files of all clients with `cluster-key client --replace`, and run `cluster-key switch`.",
    )
}

fn switch(call: &mut Call) -> Result<(), Exit> {
    let ((mut key, stage), back) = (read(call, call.text("keep"))?, call.switch("back"));
    if !matches!(stage, Stage::Added | Stage::Switched) {
        return Err(stage.refuse());
    }
    for _ in key.generations() {
        let newest_signs = key.generations().first() == key.newest.as_ref();
        if newest_signs == back {
            key.switch_generation();
        }
    }
    let next = if back { "abandon" } else { "finish" };
    save(
        call,
        &key,
        &format!("Then renew the files of all clients again, and run `cluster-key {next}`."),
    )
}

fn finish(call: &mut Call) -> Result<(), Exit> {
    let (mut key, stage) = read(call, call.text("keep"))?;
    match stage {
        Stage::Switched => key.drop_other_generations(),
        Stage::Finished => call.io.print("The last rotation is finished already. To replace this key too, start with `cluster-key add`.\n")?,
        Stage::NotStarted | Stage::Added => return Err(stage.refuse()),
    }
    save(
        call,
        &key,
        "Then renew the files of all clients a last time, and restart the members in turn.",
    )
}

fn abandon(call: &mut Call) -> Result<(), Exit> {
    let (mut key, stage) = read(call, "")?;
    if !matches!(stage, Stage::Added | Stage::NotStarted) {
        return Err(stage.refuse());
    }
    key.drop_other_generations();
    save(call, &key, "The key was not replaced: all its certificates stay valid.")
}
