//! The rule for the name of a file or directory that a setting makes a member, or a restore, create.
//!
//! `docker run --env-file` and systemd keep a comment after a value. Neither they nor a YAML file expand `${NAME}`, and
//! Kubernetes keeps a `$(NAME)` that it does not know. Such a path would be created beside the volume that was meant.

use std::path::Path;

/// Rejects a path whose missing part has a comment or a variable. `exists` decides which parts are missing.
///
/// # Errors
/// The cause and the remedy.
pub fn check_new_path(path: &Path, exists: impl Fn(&Path) -> bool) -> Result<(), String> {
    for part in path.ancestors() {
        let name = part.file_name().unwrap_or_default().to_string_lossy();
        let Some((mark, remedy)) = MARKS.iter().find(|(mark, _)| name.contains(mark)) else {
            continue;
        };
        if !exists(part) {
            return Err(format!(
                "{} does not exist, and the \"{mark}\" in its name {remedy}. If the name is right, create it first",
                part.display()
            ));
        }
    }
    Ok(())
}

const COMMENT: &str = "starts no comment here: move the comment to a line of its own";
const VARIABLE: &str = "starts a variable that was not expanded: write its value instead";

/// The texts that show a mistake, each with its explanation.
const MARKS: [(&str, &str); 4] =
    [(" #", COMMENT), ("\t#", COMMENT), ("${", VARIABLE), ("$(", VARIABLE)];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_missing_part_of_a_path_is_judged() {
        let check =
            |path: &str| check_new_path(path.as_ref(), |part| part == Path::new("/disk #1"));
        for path in ["", "/a#b/$c", "/disk #1", "/disk #1/new/"] {
            assert_eq!(check(path), Ok(()), "{path}");
        }
        for (path, cause) in [
            ("/disk #2/data", "comment"),
            ("/data\t# fast/slow", "comment"),
            ("/disk #1/${NAME}", "variable"),
            ("$(BASE)/data", "variable"),
        ] {
            assert!(check(path).is_err_and(|error| error.contains(cause)), "{path}");
        }
    }
}
