//! Keeps `Shared`, the state that all parts of a member see, from collecting the work of every subsystem.

use super::{File, Violation};

const PATH: &str = "crates/server/src/shared.rs";
const PUBLIC_FIELDS_MAX: usize = 25;
const FILES_WITH_METHODS_MAX: usize = 8;

pub(super) fn check(files: &[File]) -> Vec<Violation> {
    let Some(shared) = files.iter().find(|file| file.path == PATH) else { return Vec::new() };
    let body = shared
        .text
        .lines()
        .skip_while(|line| !line.ends_with("struct Shared {"))
        .take_while(|line| *line != "}");
    let fields = body.filter(|line| line.starts_with("    pub")).count();
    let has_methods = |file: &&File| {
        let is_this_type = file.path == PATH || !file.text.contains("struct Shared");
        file.path.starts_with("crates/server/")
            && is_this_type
            && file.text.contains("\nimpl Shared {")
    };
    let with_methods = files.iter().filter(has_methods).count();
    let mut found = Vec::new();
    if fields > PUBLIC_FIELDS_MAX {
        found.push(shared.at(
            0,
            format!(
                "`Shared` has {fields} public fields: move some into the type of their subsystem"
            ),
        ));
    }
    if with_methods > FILES_WITH_METHODS_MAX {
        found.push(shared.at(
            0,
            format!(
                "{with_methods} files have methods of `Shared`: write functions that receive it"
            ),
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_fields_or_files_are_reported() {
        let violations = |fields: usize, others: usize| {
            let text = format!("struct Shared {{\n{}}}\n", "    pub a: u8,\n".repeat(fields));
            let other =
                |_| File { path: "crates/server/src/a.rs".into(), text: "\nimpl Shared {}".into() };
            check(&Vec::from_iter((0..others).map(other).chain([File { path: PATH.into(), text }])))
                .len()
        };
        assert_eq!(violations(PUBLIC_FIELDS_MAX, FILES_WITH_METHODS_MAX), 0);
        assert_eq!(violations(PUBLIC_FIELDS_MAX + 1, FILES_WITH_METHODS_MAX + 1), 2);
    }
}
